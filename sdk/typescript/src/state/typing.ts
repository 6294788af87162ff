/** Typing indicators and streamed replies. Both expire automatically, so the lists stay short. */

import { batch } from "@preact/signals-core";
import { type Draft, Drafts } from "../drafts/index.ts";
import type { ClientEvent } from "../index.ts";
import type { Chat } from "./chat.ts";
import { SignalMap } from "./signal-map.ts";

export class Typing {
  readonly #chat: Chat;
  readonly #users = new SignalMap<string[]>();
  readonly #drafts = new SignalMap<Draft[]>();
  readonly #reassembly = new Drafts((all) => batch(() => this.#setDrafts(all)));
  /** The latest signal of each user in each conversation, which decides when they stop. */
  readonly #latest = new Map<string, ClientEvent>();

  constructor(chat: Chat) {
    this.#chat = chat;
  }

  /** Returns the replies that are being streamed into a conversation. */
  draftsIn(id: string): Draft[] {
    const drafts = this.#drafts.at(id).value ?? [];
    return drafts.filter(({ sender }) => !this.#chat.people.isBlocked(sender));
  }

  usersIn(id: string): string[] {
    const streaming = this.draftsIn(id).map(({ sender }) => sender);
    return [...new Set([...(this.#users.at(id).value ?? []), ...streaming])].sort();
  }

  /** @internal */
  apply(event: ClientEvent): void {
    this.#reassembly.apply(event);
    if (event.type === "message") this.#set(event.conversation, event.payload.sender);
    if (event.type !== "typing") return;
    const { conversation, payload } = event;
    const user = payload.user_id;
    if (user === this.#chat.user || this.#chat.people.isBlocked(user)) return;
    this.#set(conversation, user, payload.state === "stop" || payload.draft ? undefined : event);
    this.#chat.tasks.after(payload.expires_ms, () => {
      if (this.#latest.get(conversation + user) === event) this.#set(conversation, user);
    });
  }

  /** Without a signal, the user has stopped. */
  #set(conversation: string, user: string, signal?: ClientEvent): void {
    const users = this.#users.peek(conversation)?.filter((it) => it !== user) ?? [];
    if (signal) {
      this.#latest.set(conversation + user, signal);
      users.push(user);
    } else this.#latest.delete(conversation + user);
    this.#users.set(conversation, users.length > 0 ? users.sort() : undefined);
  }

  #setDrafts(all: Draft[]): void {
    const ids = new Set([...this.#drafts.values().flat(), ...all].map((it) => it.conversation));
    for (const id of ids) {
      const drafts = all.filter(({ conversation }) => conversation === id);
      this.#drafts.set(id, drafts.length > 0 ? drafts : undefined);
    }
  }
}
