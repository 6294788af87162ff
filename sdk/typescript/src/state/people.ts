/** The user's own profile, their blocks, and the presence of others. */

import { type ReadonlySignal, type Signal, signal } from "@preact/signals-core";
import type { ClientEvent, MePayload, PresencePayload } from "../index.ts";
import type { Chat } from "./chat.ts";
import { SignalMap } from "./signal-map.ts";

/** Beyond this number, the users whom nobody watches any more are dropped. */
const WATCHED_MAX = 200;

export class People {
  readonly me: Signal<MePayload | undefined> = signal();
  /** The ids of the users whom this one has blocked. */
  readonly blocked: Signal<string[]> = signal([]);
  readonly #chat: Chat;
  readonly #presence = new SignalMap<PresencePayload>();
  /** The number of callers who watch each user, with the most recently watched user last. */
  readonly #watchers = new Map<string, number>();

  constructor(chat: Chat) {
    this.#chat = chat;
  }

  /** Is `undefined` unless the user is watched and the edge has reported them. */
  presence(user: string): ReadonlySignal<PresencePayload | undefined> {
    return this.#presence.at(user);
  }

  /** Keeps the presence of these users current, at least until the returned function is called. */
  watch(users: readonly string[]): () => void {
    const [watchers, { client }] = [this.#watchers, this.#chat];
    const count = (change: number) => {
      for (const user of users) {
        const before = watchers.get(user) ?? 0;
        watchers.delete(user);
        watchers.set(user, before + change);
      }
    };
    count(1);
    const unused = [...watchers.keys()].slice(0, -WATCHED_MAX).filter((it) => !watchers.get(it));
    for (const user of unused) {
      watchers.delete(user);
      this.#presence.set(user, undefined);
    }
    if (unused.length > 0) client.unwatchPresence(unused);
    if (users.length > 0) client.watchPresence(users);
    return () => count(-1);
  }

  /** Also covers the incoming webhooks of a blocked user. Pass a message to cover all of them. */
  isBlocked(user: string | { sender: string; sender_alias?: string }): boolean {
    if (typeof user !== "string") return this.isBlocked(user.sender_alias ?? user.sender);
    return this.blocked.value.some((it) => it === user || isHookOf(user, it));
  }

  async setBlocked(user: string, blocked: boolean): Promise<void> {
    const [{ http }, request] = [this.#chat.client, { path: { user } }];
    await (blocked
      ? http.put("/v1/blocks/{user}", request)
      : http.delete("/v1/blocks/{user}", request));
    this.#chat.apply({ type: "blocked", payload: { user_id: user, blocked } });
  }

  /** @internal */
  async refresh(): Promise<void> {
    const { http } = this.#chat.client;
    this.me.value = await http.get("/v1/users/me");
    this.blocked.value = (await http.get("/v1/blocks")).user_ids;
  }

  /** @internal */
  watchAgain(): void {
    if (this.#watchers.size > 0) this.#chat.client.watchPresence([...this.#watchers.keys()]);
  }

  /** @internal */
  apply(event: ClientEvent): void {
    // The roles are those of a request's token, so an event has none.
    if (event.type === "me") this.me.value = { ...event.payload, roles: this.me.value?.roles };
    // A new session resends all presence.
    if (event.type === "connected") this.#presence.clear();
    if (event.type === "presence") this.#presence.set(event.payload.user_id, event.payload);
    if (event.type === "blocked") {
      const others = this.blocked.value.filter((user) => user !== event.payload.user_id);
      this.blocked.value = event.payload.blocked ? [...others, event.payload.user_id] : others;
    }
  }
}

/** See `UserId::acts_for_any` in crates/protocol/wire. */
function isHookOf(hook: string, creator: string): boolean {
  if (!hook.startsWith("hook:")) return false;
  if (hook.slice(0, 21) === creator) return true;
  const bytes = new TextEncoder().encode(hook.slice(5, 21) + creator);
  const hash = bytes.reduce((hash, byte) => Math.imul(hash ^ byte, 0x1000193), 0x811c9dc5);
  return Number.parseInt(hook.slice(21), 16) === hash >>> 0;
}
