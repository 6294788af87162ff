/** Builds conversation histories as input for the `core` modules. */

import type { Change } from "../src/events.ts";

const UNIQUE = "aacaacaabqaaicamcakbqhbaequcymbuha6";
export const GROUP = `cnv_ce${UNIQUE}`;
export const SINGLE_REGION_GROUP = `cnv_ca${UNIQUE}`;
export const CHANNEL = `cnv_de${UNIQUE}`;

/** A `hidden` change consumes a `ver` but is not delivered, as in a channel. */
export type Kind = "message" | "edited" | "hidden";

export function headOf(history: Change[]) {
  const seq = history.filter(({ type }) => type === "message").length;
  return { seq, ver: history.at(-1)?.payload.ver ?? 1 };
}

/** Returns `before` extended with changes in `epoch`. */
export function historyOf(conversation: string, kinds: Kind[], epoch = 1, before: Change[] = []) {
  let { seq, ver } = headOf(before);
  const added = kinds.flatMap((type): Change[] => {
    if (type === "message") seq++;
    const payload = { seq, ver: ++ver, epoch, sender: "ann", ts_ms: 0, body: "hi" };
    if (type === "hidden") return [];
    if (type === "edited") return [{ type, conversation, payload }];
    return [{ type, conversation, payload: { ...payload, message_id: "m", device_id: "d" } }];
  });
  return [...before, ...added];
}

export function messages(count: number): Kind[] {
  return Array(count).fill("message");
}
