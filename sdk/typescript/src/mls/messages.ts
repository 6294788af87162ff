/** Combines the server's messages and receipts with what the core has authenticated. */

import type { EditedPayload, MessagePayload, ServerFrame } from "../index.ts";
import type { EncryptedAttachment, Unreadable, UnreadableRanges } from "./types.ts";

/** See `Opened` in crates/clients/e2ee. */
export interface Opened {
  problem: Unreadable | null;
  device_id?: string | null;
  body?: string;
  mentions?: string[];
  meta?: unknown;
  attachments?: EncryptedAttachment[];
  reply_to?: number | null;
  thread?: number | null;
  recovered?: boolean;
}

/** The only fields of the server that an application sees. */
const ENVELOPE: string[] = [
  "seq",
  "ver",
  "epoch",
  "message_id",
  "client_msg_id",
  "sender",
  "ts_ms",
  "edited_ts_ms",
  "deleted",
  "deleted_by",
  "reactions",
  "thread_replies",
  "thread_last_seq",
] satisfies (keyof MessagePayload)[];

/** Replaces all content that the server has sent with the content that this device has decrypted. */
export function withPlaintext<Payload extends MessagePayload | EditedPayload>(
  payload: Payload,
  opened: Opened | null | undefined,
): Payload {
  const known: Opened = opened ?? { problem: "keys_unavailable" };
  const { problem, mentions, attachments, recovered, ...rest } = known;
  const content = {
    body: "",
    ...rest,
    body_kind: problem,
    mentions: mentions?.length ? mentions : null,
    attachments: attachments?.length ? attachments : null,
    recovered: recovered || null,
  };
  return Object.fromEntries([
    ...Object.entries(payload).filter(([name]) => ENVELOPE.includes(name)),
    ...Object.entries(content).filter(([, value]) => value !== null),
  ]) as Payload;
}

/** Without the core's results, messages have no text and the receipts of others are dropped. */
export function present(
  frames: ServerFrame[],
  opened?: (Opened | null)[],
  unreadable?: UnreadableRanges[],
  user?: string,
): ServerFrame[] {
  return frames.flatMap((frame, at) => {
    if (frame.type === "message.new" || frame.type === "message.edited")
      return { ...frame, payload: withPlaintext(frame.payload, opened?.[at]) } as ServerFrame;
    if (frame.type !== "receipt") return frame;
    if (!unreadable) return user && frame.payload.user_id === user ? frame : [];
    const ranges = rangesOf(unreadable, frame.payload.user_id);
    const seq = lastReadable(frame.payload.seq, ranges);
    return seq > 0 ? { ...frame, payload: { ...frame.payload, seq, unreadable: ranges } } : [];
  });
}

export function rangesOf(all: UnreadableRanges[], user: string): UnreadableRanges["ranges"] {
  return all.find((it) => it.user === user)?.ranges ?? [];
}

/** Returns the last message up to `seq` that is in none of the ranges, or 0. */
export function lastReadable(seq: number, ranges: UnreadableRanges["ranges"]): number {
  const range = ranges.find(([from, to]) => from <= seq && seq <= to);
  return range ? Math.max(range[0] - 1, 0) : seq;
}

/** Returns a test for text that contains every word, ignoring case and accents. */
export function matcherOf(query: string): (text: string) => boolean {
  const fold = (text: string) => text.normalize("NFKD").replace(/\p{M}/gu, "").toLowerCase();
  const words = fold(query).split(/\s+/);
  return (text) => {
    const folded = fold(text);
    return words.every((word) => folded.includes(word));
  };
}
