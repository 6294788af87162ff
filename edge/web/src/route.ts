// Routes are stored in the URL fragment, so ids and invite codes never reach a server's log.

import { signal } from "@preact/signals";
import { edgeUrls } from "./identity/config.ts";

export type Route =
  | { view: "home" }
  | { view: "login"; user: string }
  | { view: "invite"; code: string }
  | { view: "conversation"; id: string; thread?: number; message?: number; details: boolean };

export const route = signal(parse(location.hash));
addEventListener("hashchange", () => {
  route.value = parse(location.hash);
});

export const paths = {
  home: "#/",
  login: (user: string) => `#/login/${encodeURIComponent(user)}`,
  invite: (code: string) => `#/invite/${code}`,
  conversation: (id: string) => `#/c/${id}`,
  thread: (id: string, seq: number) => `#/c/${id}/thread/${seq}`,
  message: (id: string, seq: number) => `#/c/${id}/message/${seq}`,
  details: (id: string) => `#/c/${id}/details`,
};

export function navigate(path: string, { replace = false } = {}): void {
  history[replace ? "replaceState" : "pushState"](null, "", path);
  route.value = parse(path);
}

export function openId(): string | undefined {
  return route.value.view === "conversation" ? route.value.id : undefined;
}

function parse(hash: string): Route {
  const [, view, name = "", panel, seq] = hash.split("/");
  if (view === "login") return { view, user: decode(name) };
  if (!/^\w+$/.test(name)) return { view: "home" };
  if (view === "invite") return { view, code: name };
  if (view !== "c") return { view: "home" };
  const thread = (panel === "thread" && Number(seq)) || undefined;
  const message = (panel === "message" && Number(seq)) || undefined;
  return { view: "conversation", id: name, thread, message, details: panel === "details" };
}

function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

// Accounts are stored per edge origin, so a link to another edge is opened in this page.
addEventListener("click", (event) => {
  const link = (event.target as Element).closest<HTMLAnchorElement>(".body a");
  if (!link || !edgeUrls().includes(link.origin) || !/^#\/(invite|c)\//.test(link.hash)) return;
  event.preventDefault();
  navigate(link.hash);
});
