/**
 * The properties encoded in the first byte of a conversation id. See `ConversationId` in
 * crates/protocol/wire.
 */

export interface Traits {
  /**
   * True for a single-region conversation, in which the loss of a region may discard delivered
   * changes.
   */
  mayFork: boolean;
  /** True for a channel, whose members do not receive every change, so `ver` has gaps. */
  maySkip: boolean;
}

const BASE32 = "abcdefghijklmnopqrstuvwxyz234567";
const VERSION = 1;
const KIND_CHANNEL = 4;

/**
 * Decodes the traits. An id of an unknown version gets conservative ones, which only cost more
 * `sync` frames.
 */
export function traitsOf(conversation: string): Traits {
  const digit = (index: number) => BASE32.indexOf(conversation.charAt("cnv_".length + index));
  const byte = (digit(0) << 3) | (digit(1) >> 2);
  if (byte >> 4 !== VERSION) return { mayFork: true, maySkip: false };
  return { mayFork: (byte & 1) === 0, maySkip: ((byte >> 1) & 7) === KIND_CHANNEL };
}
