// The threads that the user follows, and their read cursors. The server keeps both, so all devices
// agree.

import type { ClientEvent, ThreadPayload, ThreadsResponse } from "@hearth/client";
import { computed, signal } from "@preact/signals";
import { http } from "../connection/session.ts";
import { route } from "../route.ts";
import { sendRead } from "./encryption.ts";
import { Pages } from "./pages.ts";
import { coalesce } from "./schedule.ts";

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

/** False until the whole list, which has at most 1,000 threads, was read on this connection. */
let hasReadAll = false;

export const followed = new Pages<Followed>(
  async (cursor) => {
    const { threads, next } = await http.get("/v1/threads", { query: { cursor, limit: PAGE } });
    return { items: threads, next };
  },
  ({ conversation_id, seq }) => keyOf(conversation_id, seq),
  needsMore,
);
followed.state.subscribe(({ items, next, error }) => {
  if (items && !next && !error) hasReadAll = true;
});
// Frequent replies must not keep cancelling a load of several pages.
const reloadSoon: () => void = coalesce(500, () =>
  followed.isLoading ? reloadSoon() : followed.reload(),
);
const reloadLater = coalesce(LAG_MS, reloadSoon);

/** The states from this session's events and responses, which are newer than the list. */
const states = signal(new Map<string, State>());
/** The threads whose receipt is in flight, with the highest seq that has been seen since. */
const reading = new Map<string, number>();

export const unread = computed(() =>
  (followed.state.value.items ?? []).filter(
    ({ conversation_id: id, seq, last_seq, unread }) =>
      unread > 0 && isFollowing(id, seq) && readSeq(id, seq) < last_seq,
  ),
);

export function refresh(): Promise<void> {
  hasReadAll = false;
  return followed.reload();
}

export function unreadIn(conversation: string): Followed[] {
  return unread.value.filter(({ conversation_id }) => conversation_id === conversation);
}

export function unreadThread(conversation: string, root: number): Followed | undefined {
  return unreadIn(conversation).find(({ seq }) => seq === root);
}

export function isFollowing(id: string, root: number): boolean {
  const state = states.value.get(keyOf(id, root));
  return state?.following ?? state?.loaded ?? listed(id, root) !== undefined;
}

export function readSeq(id: string, root: number): number {
  const reported = states.value.get(keyOf(id, root))?.read_seq ?? 0;
  return Math.max(root, reported, listed(id, root)?.read_seq ?? 0);
}

export async function loadState(id: string, seq: number): Promise<void> {
  const state = await http.get("/v1/conversations/{id}/threads/{seq}", { path: { id, seq } });
  update(id, seq, { read_seq: state.read_seq, loaded: state.following });
}

export async function follow(id: string, seq: number, following: boolean): Promise<void> {
  const path = "/v1/conversations/{id}/threads/{seq}/follow";
  const request = { path: { id, seq } };
  await (following ? http.put(path, request) : http.delete(path, request));
  update(id, seq, { following });
}

export async function markRead(id: string, thread: number, upTo: number): Promise<void> {
  const key = keyOf(id, thread);
  const inFlight = reading.get(key);
  reading.set(key, Math.max(upTo, inFlight ?? 0));
  if (inFlight) return;
  try {
    for (let seq = upTo; seq > readSeq(id, thread); seq = reading.get(key) ?? 0) {
      await sendRead(id, seq, thread);
      update(id, thread, { read_seq: seq });
    }
  } finally {
    reading.delete(key);
  }
}

export async function markAllRead(threads: Followed[]): Promise<void> {
  for (const { conversation_id, seq, last_seq } of threads)
    await markRead(conversation_id, seq, last_seq);
}

export function apply(event: ClientEvent): void {
  switch (event.type) {
    case "thread":
      update(event.conversation, event.payload.seq, event.payload);
      break;
    case "threadRead":
      update(event.conversation, event.payload.thread ?? 0, { read_seq: event.payload.seq });
      break;
    case "connected":
      states.value = new Map();
      reloadLater();
      return;
    case "left":
    case "rewound":
      states.value = new Map(
        [...states.value].filter(([key]) => !key.startsWith(event.conversation)),
      );
      break;
    case "deleted":
      if (!listed(event.conversation, event.payload.thread ?? 0)) return;
      break;
    case "edited":
    case "updated":
    case "outdated":
      if (unreadIn(event.conversation).length === 0) return;
      break;
    case "blocked":
      break;
    default:
      return;
  }
  reloadSoon();
  reloadLater();
}

/** A reply moves its thread to the front, so a reload can stop after the known unread threads. */
function needsMore(loaded: Map<string, Followed>): boolean {
  const isShown = route.value.view === "list" && route.value.name === "threads";
  if (!hasReadAll || isShown || [...loaded.values()].at(-1)?.unread) return true;
  return unread.value.some(({ conversation_id, seq }) => !loaded.has(keyOf(conversation_id, seq)));
}

function listed(id: string, root: number): Followed | undefined {
  return followed.state.value.items?.find((it) => it.conversation_id === id && it.seq === root);
}

function update(id: string, root: number, change: State): void {
  const key = keyOf(id, root);
  const old = states.value.get(key);
  const read_seq = Math.max(old?.read_seq ?? 0, change.read_seq ?? 0);
  const kept = [...states.value].slice(-STATES_MAX);
  states.value = new Map(kept).set(key, { ...old, ...change, read_seq });
}
