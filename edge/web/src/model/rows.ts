// Adds to the SDK's rows what the message list needs to lay them out.

import type { MessagePayload as Message } from "@hearth/client";
import type { Row as Content, Conversation, Timeline } from "@hearth/client/state";

export interface Row extends Content {
  previous?: Message;
  /** The `ver` of the next row. This row shows the activity before it. */
  nextVer?: number;
}

export function rowsOf(conversation: Conversation, timeline: Timeline): Row[] {
  const { messages = [], hasOlder, hasNewer } = timeline.window.value ?? {};
  const rows = conversation.rowsOf(timeline);
  const endVer = hasNewer ? 0 : Infinity;
  // A row's height depends on the preceding message, so the first row is hidden until that is
  // loaded.
  return rows
    .map((row, index) => ({
      ...row,
      previous: rows[index - 1]?.message,
      nextVer: row.message.seq ? rows[index + 1]?.message.ver || endVer : undefined,
    }))
    .slice(hasOlder && rows[0]?.message.seq === messages[0]?.seq ? 1 : 0);
}
