/** What the first byte of a conversation's id tells: see `ConversationId` in crates/wire. */

export interface Traits {
  /** Class `region`: a lost region may take delivered changes with it. */
  mayFork: boolean;
  /** A channel: members are not told of every change, so `ver` skips. */
  maySkip: boolean;
}

const BASE32 = "abcdefghijklmnopqrstuvwxyz234567";
const VERSION = 1;
const KIND_CHANNEL = 4;

/** An id of another version gets the careful traits, which only cost more `sync` frames. */
export function traitsOf(conversation: string): Traits {
  const digit = (at: number) => BASE32.indexOf(conversation.charAt("cnv_".length + at));
  const byte = (digit(0) << 3) | (digit(1) >> 2);
  if (byte >> 4 !== VERSION) return { mayFork: true, maySkip: false };
  return { mayFork: (byte & 1) === 0, maySkip: ((byte >> 1) & 7) === KIND_CHANNEL };
}
