// Tracks which threads have replies that the user has not opened. The server has one read cursor
// for a conversation, which passes replies when the messages around them are read.

import type { MessagePayload as Message } from "@hearth/client";
import type { Signal } from "@preact/signals";
import { me, scoped } from "../connection/session.ts";
import { route } from "../route.ts";
import { storedSignal } from "../storage/local.ts";
import * as inbox from "./inbox.ts";
import { isBlocked } from "./people.ts";

const THREADS_MAX = 500;

let threads: Signal<{ id: string; root: number; seq: number; unread: boolean }[]>;

export function restore(): void {
  threads = storedSignal(scoped("threads"), []);
}

/** Returns the seqs of the messages whose threads have new replies, except the open one. */
export function unreadThreads(conversation: string): number[] {
  const open = route.value.view === "conversation" && route.value.thread;
  return threads.value.flatMap(({ id, root, unread }) =>
    id === conversation && unread && root !== open ? root : [],
  );
}

export function countsAsUnread({ sender, deleted }: Message): boolean {
  return sender !== me && !deleted && !isBlocked(sender);
}

export function noteReplies(id: string, messages: Message[]): void {
  const readSeq = inbox.row(id)?.read_seq ?? Infinity;
  for (const message of messages.toReversed()) {
    const { seq, thread } = message;
    if (thread && seq > readSeq && countsAsUnread(message)) advance(id, thread, seq, true);
  }
}

export function markThreadRead(id: string, root: number, seq: number): void {
  advance(id, root, seq, false);
}

/** Clears the marks of these threads, whichever replies they have. */
export function markThreadsRead(id: string, roots = unreadThreads(id)): void {
  if (roots.length === 0) return;
  threads.value = threads.value.map((old) =>
    old.id === id && roots.includes(old.root) ? { ...old, unread: false } : old,
  );
}

export function forgetThreads(id: string): void {
  threads.value = threads.value.filter((old) => old.id !== id);
}

function advance(id: string, root: number, seq: number, unread: boolean): void {
  const old = threads.value.find((thread) => thread.id === id && thread.root === root);
  const isNews = !old || seq > old.seq || (seq === old.seq && old.unread && !unread);
  if (!isNews) return;
  const others = threads.value.filter((thread) => thread !== old);
  threads.value = [...others, { id, root, seq, unread }].slice(-THREADS_MAX);
}
