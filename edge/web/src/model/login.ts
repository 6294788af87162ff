// Leaves the chat when the login of a built-in account has ended.

import type { ClientEvent } from "@hearth/client";
import { account, cache, deviceId, signOut, tabs } from "../connection/session.ts";
import {
  forgetAccount,
  freshToken,
  loginEnded,
  signInNotice,
  wipedDevice,
} from "../identity/account.ts";
import { disablePush } from "./push.ts";
import { inBackground } from "./schedule.ts";

/** A session can close up to 5 s before its revocation is known everywhere. */
const CHECK_DELAYS_MS = [0, 6_000];

let isClosed = false;

loginEnded.subscribe((cause) => cause && inBackground(leave(cause)));

export function apply(event: ClientEvent): void {
  if (event.type !== "state" || isClosed === (event.state.phase === "closed")) return;
  isClosed = !isClosed;
  if (!isClosed || !account.username || !tabs.isLeader) return;
  for (const delayMs of CHECK_DELAYS_MS)
    setTimeout(() => inBackground(freshToken(account, { reason: "refused" })), delayMs);
}

async function leave(cause: NonNullable<typeof loginEnded.value>): Promise<void> {
  if (cause !== "removed") signInNotice.value ??= cause;
  if (cause === "revoked") wipedDevice.value = deviceId();
  if (cause !== "expired") return disablePush().then(signOut);
  // Drafts, unsent messages and encryption keys wait for the next sign-in.
  await cache.discard();
  forgetAccount(account);
  tabs.post({ kind: "signed-out" });
}
