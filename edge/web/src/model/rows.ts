// Computes the rows of the message list: the window's messages with the outbox applied on top. Has
// no side effects.

import type { MessagePayload as Message, OutboxEntry } from "@hearth/client";
import { applyPending } from "./changes.ts";
import type { Timeline } from "./timeline.ts";

export interface Row {
  key: string;
  /** Its `seq` is 0 until the server has echoed the message. */
  message: Message;
  previous?: Message;
  /** The `ver` of the next row. This row shows the activity before it. */
  nextVer?: number;
  /** The pending send or edit. */
  entry?: OutboxEntry;
}

/** Returns the rows of a timeline. `outbox` contains the entries of this conversation. */
export function rowsOf(timeline: Timeline, outbox: OutboxEntry[], me: string): Row[] {
  const { messages = [], hasOlder, hasNewer } = timeline.window.value ?? {};
  const pending = outbox.filter(
    ({ status, ack }) => status !== "failed" && (!ack || (ack.ver ?? 0) > timeline.ver),
  );
  const shown = messages.filter((message) => timeline.shows(message));
  const rows: Row[] = shown.map((message, index) => ({
    nextVer: shown[index + 1]?.ver ?? (hasNewer ? 0 : Infinity),
    key: message.message_id,
    message: pending.reduce(applyPending, message),
    entry: pending.find(
      ({ type, payload }) => type === "message.edit" && payload.seq === message.seq,
    ),
  }));
  for (const entry of hasNewer ? [] : pending) {
    if (entry.type !== "message.send" || !timeline.shows(entry.payload)) continue;
    if (messages.some(({ sender, client_msg_id }) => sender === me && client_msg_id === entry.id))
      continue;
    const unsequenced = { message_id: "", device_id: "", seq: 0, ver: 0, epoch: 0 };
    rows.push({
      key: entry.id,
      entry,
      message: { ...unsequenced, body: "", ...entry.payload, sender: me, ts_ms: entry.queuedAtMs },
    });
  }
  // A row's height depends on the preceding message, so the first row is hidden until that is
  // loaded.
  return rows
    .map((row, index) => ({ ...row, previous: rows[index - 1]?.message }))
    .slice(hasOlder && shown[0] === messages[0] ? 1 : 0);
}
