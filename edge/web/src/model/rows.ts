// The rows of the list: the window's messages with the outbox laid over them. Pure.

import type { MessagePayload as Message, OutboxEntry } from "@hearth/client";
import { anticipate } from "./changes.ts";
import type { Timeline } from "./timeline.ts";

export interface Row {
  key: string;
  /** Its `seq` is 0 until the mesh has sent it back. */
  message: Message;
  previous?: Message;
  /** The send or the edit that is still on its way. */
  entry?: OutboxEntry;
}

/** `outbox` holds the entries of this conversation. */
export function rowsOf(timeline: Timeline, outbox: OutboxEntry[], me: string): Row[] {
  const { messages = [], hasOlder, hasNewer } = timeline.window.value ?? {};
  const open = outbox.filter(
    ({ status, ack }) => status !== "failed" && (!ack || (ack.ver ?? 0) > timeline.ver),
  );
  const rows: Row[] = messages.map((message) => ({
    key: message.message_id,
    message: open.reduce(anticipate, message),
    entry: open.find(({ type, payload }) => type === "message.edit" && payload.seq === message.seq),
  }));
  for (const entry of hasNewer ? [] : open) {
    if (
      entry.type !== "message.send" ||
      (timeline.thread && entry.payload.thread !== timeline.thread)
    )
      continue;
    if (messages.some(({ sender, client_msg_id }) => sender === me && client_msg_id === entry.id))
      continue;
    const unordered = { message_id: "", device_id: "", seq: 0, ver: 0, epoch: 0 };
    rows.push({
      key: entry.id,
      entry,
      message: { ...unordered, ...entry.payload, sender: me, ts_ms: entry.queuedAtMs },
    });
  }
  // A row's height depends on the message before it. So the first one waits until that is known.
  return rows
    .map((row, index) => ({ ...row, previous: rows[index - 1]?.message }))
    .slice(hasOlder ? 1 : 0);
}
