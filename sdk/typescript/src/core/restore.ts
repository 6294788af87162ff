/** Finds where the history forked when the server's data was restored from a backup. No I/O. */

import type { HistoryResponse, Restore } from "../types.gen.ts";

/** Each restore starts an era, which is a range of epochs. */
function eraOf(epoch: number): number {
  return Math.max((epoch >> 14) - 127, 0);
}

/**
 * Returns the last message up to `seq` that was also in the history of the earlier era `known`. The
 * binary search starts at `seq`, where it usually ends.
 */
export async function lastShared(
  seq: number,
  known: number,
  { shared_until_ms }: Restore,
  readAfter: (seq: number) => Promise<Pick<HistoryResponse, "messages" | "head_seq">>,
): Promise<number> {
  let [shared, lost, probe] = [0, seq + 1, seq];
  do {
    const { messages, head_seq } = await readAfter(Math.max(probe - 1, 0));
    const [message] = messages;
    // An expired or hidden message cannot be delivered again.
    let isShared = probe <= head_seq;
    if (message?.seq === probe) {
      const era = eraOf(message.epoch);
      isShared = era === known || (era < known && message.ts_ms < (shared_until_ms ?? Infinity));
    }
    if (isShared) shared = probe;
    else lost = Math.min(probe, head_seq + 1);
    probe = Math.floor((shared + lost) / 2);
  } while (probe > shared);
  return shared;
}
