// The links that create an account or reset a password, such as `#invitation=CODE`.

import { readStored, writeStored } from "../storage/local.ts";

const KINDS = ["setup", "invitation", "reset"] as const;

export interface AccountLink {
  kind: (typeof KINDS)[number];
  code: string;
  tenant?: string;
  /** The administration area adds it to a reset link. */
  username?: string;
}

/** Moves a link from the address bar to the tab's storage, where it survives a reload. */
export function captureLink(): AccountLink | undefined {
  const params = new URLSearchParams(location.hash.slice(1));
  const kind = KINDS.find((name) => params.has(name));
  if (!kind) return undefined;
  const { [kind]: code = "", tenant, username } = Object.fromEntries(params);
  const link = { kind, code, tenant, username };
  writeStored("link", link, "sessionStorage");
  history.replaceState(null, "", "/");
  return link;
}

export function pendingLink(): AccountLink | undefined {
  return captureLink() ?? readStored("link", "sessionStorage");
}

export function forgetLink(): void {
  writeStored("link", undefined, "sessionStorage");
}
