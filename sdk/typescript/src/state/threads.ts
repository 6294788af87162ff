/**
 * The threads that the user follows, and their read cursors. The server keeps both, so all devices
 * agree.
 */

import { computed, type ReadonlySignal, signal } from "@preact/signals-core";
import type { ClientEvent, ThreadPayload, ThreadsResponse } from "../index.ts";
import type { Chat } from "./chat.ts";
import { Pages } from "./pages.ts";

export type Followed = ThreadsResponse["threads"][number];

interface State extends Partial<ThreadPayload> {
  /** The value of `following` in the last read. An edit of the root changes it without an event. */
  loaded?: boolean;
}

const PAGE = 100;
const STATES_MAX = 500;
/** The server's list lags behind events, so it is read again after this long. */
const LAG_MS = 3_000;

const keyOf = (conversation: string, root: number) => `${conversation}/${root}`;

export class Threads {
  readonly followed: Pages<Followed>;
  /** The followed threads that have unread replies. */
  readonly unread: ReadonlySignal<Followed[]>;
  /** Whether the whole list is on display. Otherwise only its unread part is kept current. */
  isShown: () => boolean = () => false;
  readonly #chat: Chat;
  /** The states from this session's events and responses, which are newer than the list. */
  readonly #states = signal(new Map<string, State>());
  /** The threads whose receipt is in flight, with the highest seq that has been seen since. */
  readonly #reading = new Map<string, number>();
  readonly #reloadSoon: () => void;
  readonly #reloadLater: () => void;
  /** False until the whole list, which has at most 1,000 threads, was read on this connection. */
  #hasReadAll = false;

  constructor(chat: Chat) {
    this.#chat = chat;
    this.followed = new Pages(
      async (cursor) => {
        const query = { cursor, limit: PAGE };
        const { threads, next } = await chat.client.http.get("/v1/threads", { query });
        return { items: threads, next };
      },
      ({ conversation_id, seq }) => keyOf(conversation_id, seq),
      (loaded) => this.#needsMore(loaded),
    );
    this.followed.state.subscribe(({ items, next, error }) => {
      if (items && !next && !error) this.#hasReadAll = true;
    });
    this.unread = computed(() =>
      (this.followed.state.value.items ?? []).filter(
        ({ conversation_id: id, seq, last_seq, unread }) =>
          unread > 0 && this.isFollowing(id, seq) && this.readSeq(id, seq) < last_seq,
      ),
    );
    // Frequent replies must not keep cancelling a load of several pages.
    this.#reloadSoon = chat.tasks.coalesce(500, () =>
      this.followed.isLoading ? this.#reloadSoon() : this.followed.reload(),
    );
    this.#reloadLater = chat.tasks.coalesce(LAG_MS, this.#reloadSoon);
  }

  refresh(): Promise<void> {
    this.#hasReadAll = false;
    return this.followed.reload();
  }

  unreadIn(conversation: string): Followed[] {
    return this.unread.value.filter(({ conversation_id }) => conversation_id === conversation);
  }

  unreadThread(conversation: string, root: number): Followed | undefined {
    return this.unreadIn(conversation).find(({ seq }) => seq === root);
  }

  isFollowing(id: string, root: number): boolean {
    const state = this.#states.value.get(keyOf(id, root));
    return state?.following ?? state?.loaded ?? this.#listed(id, root) !== undefined;
  }

  readSeq(id: string, root: number): number {
    const reported = this.#states.value.get(keyOf(id, root))?.read_seq ?? 0;
    return Math.max(root, reported, this.#listed(id, root)?.read_seq ?? 0);
  }

  /** Reads whether the user follows one thread, and how far they have read it. */
  async loadState(id: string, seq: number): Promise<void> {
    const { http } = this.#chat.client;
    const state = await http.get("/v1/conversations/{id}/threads/{seq}", { path: { id, seq } });
    this.#update(id, seq, { read_seq: state.read_seq, loaded: state.following });
  }

  async follow(id: string, seq: number, following: boolean): Promise<void> {
    const { http } = this.#chat.client;
    const path = "/v1/conversations/{id}/threads/{seq}/follow";
    const request = { path: { id, seq } };
    await (following ? http.put(path, request) : http.delete(path, request));
    this.#update(id, seq, { following });
  }

  async markRead(id: string, thread: number, upTo: number): Promise<void> {
    const key = keyOf(id, thread);
    const inFlight = this.#reading.get(key);
    this.#reading.set(key, Math.max(upTo, inFlight ?? 0));
    if (inFlight) return;
    try {
      for (let seq = upTo; seq > this.readSeq(id, thread); seq = this.#reading.get(key) ?? 0) {
        await this.#chat.client.conversation(id).sendReceipt("read", seq, thread);
        this.#update(id, thread, { read_seq: seq });
      }
    } finally {
      this.#reading.delete(key);
    }
  }

  async markAllRead(threads: Followed[]): Promise<void> {
    for (const { conversation_id, seq, last_seq } of threads)
      await this.markRead(conversation_id, seq, last_seq);
  }

  /** @internal */
  apply(event: ClientEvent): void {
    switch (event.type) {
      case "thread":
        this.#update(event.conversation, event.payload.seq, event.payload);
        break;
      case "threadRead":
        this.#update(event.conversation, event.payload.thread ?? 0, {
          read_seq: event.payload.seq,
        });
        break;
      case "connected":
        this.#states.value = new Map();
        this.#reloadLater();
        return;
      case "left":
      case "rewound":
        this.#states.value = new Map(
          [...this.#states.value].filter(([key]) => !key.startsWith(event.conversation)),
        );
        break;
      case "deleted":
        if (!this.#listed(event.conversation, event.payload.thread ?? 0)) return;
        break;
      case "edited":
      case "updated":
      case "outdated":
        if (this.unreadIn(event.conversation).length === 0) return;
        break;
      case "blocked":
        break;
      default:
        return;
    }
    this.#reloadSoon();
    this.#reloadLater();
  }

  /** A reply moves its thread to the front, so a reload can stop after the known unread threads. */
  #needsMore(loaded: Map<string, Followed>): boolean {
    if (!this.#hasReadAll || this.isShown() || [...loaded.values()].at(-1)?.unread) return true;
    return this.unread.value.some((it) => !loaded.has(keyOf(it.conversation_id, it.seq)));
  }

  #listed(id: string, root: number): Followed | undefined {
    const { items } = this.followed.state.value;
    return items?.find((it) => it.conversation_id === id && it.seq === root);
  }

  #update(id: string, root: number, change: State): void {
    const key = keyOf(id, root);
    const old = this.#states.value.get(key);
    const read_seq = Math.max(old?.read_seq ?? 0, change.read_seq ?? 0);
    const kept = [...this.#states.value].slice(-STATES_MAX);
    this.#states.value = new Map(kept).set(key, { ...old, ...change, read_seq });
  }
}
