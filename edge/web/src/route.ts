// Routes are stored in the URL fragment, so ids and invite codes never reach a server's log. An
// embedded page keeps its route in memory, because a frame shares the history of its host.

import { signal } from "@preact/signals";
import { isEmbedded, onlyConversation } from "./embed/host.ts";
import { edgeUrls } from "./identity/config.ts";

export const LISTS = ["threads", "mentions", "groups", "people"] as const;
export type ListName = (typeof LISTS)[number];

export type Route =
  | { view: "list"; name: ListName }
  | { view: "home" }
  | { view: "login"; user: string }
  | { view: "admin"; section: string }
  | { view: "invite"; code: string }
  | { view: "conversation"; id: string; thread?: number; message?: number; details: boolean };

export const route = signal(parse(location.hash));
addEventListener("hashchange", () => {
  route.value = parse(location.hash);
});

export const paths = {
  list: (name: ListName) => `#/${name}`,
  home: "#/",
  login: (user: string) => `#/login/${encodeURIComponent(user)}`,
  admin: (section = "") => `#/admin/${section}`,
  invite: (code: string) => `#/invite/${code}`,
  conversation: (id: string) => `#/c/${id}`,
  thread: (id: string, seq: number) => `#/c/${id}/thread/${seq}`,
  message: (id: string, seq: number) => `#/c/${id}/message/${seq}`,
  details: (id: string) => `#/c/${id}/details`,
};

export function navigate(path: string, { replace = false } = {}): void {
  if (!isEmbedded && path !== location.hash) {
    history[replace || overlayUrl ? "replaceState" : "pushState"](null, "", path);
    overlayUrl = undefined;
  }
  route.value = isEmbedded ? confine(parse(path)) : parse(path);
}

/** Replaces a route that the host of an embedded page does not offer. */
function confine(wanted: Route): Route {
  const id = onlyConversation.peek();
  if (!id) return wanted.view === "admin" || wanted.view === "login" ? { view: "home" } : wanted;
  if (wanted.view === "conversation" && wanted.id === id) return wanted;
  return { view: "conversation", id, details: false };
}

/** Set while the current history entry is one that was added for an overlay. */
let overlayUrl = history.state?.overlay ? location.href : undefined;

/**
 * Adds a history entry, so that Back closes an overlay and keeps the view. The entry outlives an
 * overlay that is closed otherwise, because `history.back()` would race with the next navigation.
 * It is then reused or skipped.
 */
export function addOverlayEntry(): void {
  if (isEmbedded) return;
  if (!overlayUrl) history.pushState({ overlay: true }, "");
  overlayUrl = location.href;
}

/** `closeOverlay` returns whether an overlay was open. */
export function onTraversal(closeOverlay: () => boolean): void {
  addEventListener("popstate", ({ state }) => {
    const hasLeftEntry = overlayUrl === location.href && !state?.overlay;
    overlayUrl = state?.overlay ? location.href : undefined;
    if (!closeOverlay() && hasLeftEntry) history.back();
  });
}

/** Returns whether a conversation is open and, if one is given, also that thread. */
export function isOpen(id: string, thread?: number): boolean {
  const open = route.value;
  return open.view === "conversation" && open.id === id && (!thread || open.thread === thread);
}

export function openId(): string | undefined {
  return route.value.view === "conversation" ? route.value.id : undefined;
}

function parse(hash: string): Route {
  const [, view, name = "", panel, seq] = hash.split("/");
  if (view === "admin") return { view, section: name };
  if (view === "login") return { view, user: decode(name) };
  const list = LISTS.find((list) => list === view);
  if (list) return { view: "list", name: list };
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

if (isEmbedded)
  addEventListener("click", (event) => {
    const link = (event.target as Element).closest<HTMLAnchorElement>("a[href^='#']");
    if (!link) return;
    event.preventDefault();
    navigate(link.hash);
  });

// Accounts are stored per edge origin, so a link to another edge is opened in this page.
addEventListener("click", (event) => {
  const link = (event.target as Element).closest<HTMLAnchorElement>(".body a");
  if (!link || !edgeUrls().includes(link.origin) || !/^#\/(invite|c)\//.test(link.hash)) return;
  event.preventDefault();
  navigate(link.hash);
});
