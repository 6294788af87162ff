/**
 * The decrypted messages on this device. MLS deletes each key after use, so a ciphertext can be
 * decrypted only once, and history is displayed from here.
 */

import type { EditedPayload, MessagePayload } from "../index.ts";
import { type Plaintext, parseContent } from "./content.ts";
import type { Transaction } from "./store.ts";

/**
 * The `body_kind` of a message whose `body` is empty because this device cannot read it:
 * - `mls_not_a_recipient`: it was sent while this device was not in the group.
 * - `mls_invalid`: it failed decryption or verification, or was not encrypted.
 */
export type Unreadable = "mls_not_a_recipient" | "mls_invalid";

export interface StoredMessage {
  sender: string;
  tsMs: number;
  /** The `message_id`. After a failover with data loss, another message may take the same seq. */
  id?: string;
  /** The hash of the ciphertext that contained `plaintext`. */
  digest?: string;
  plaintext?: Plaintext;
  problem?: Unreadable | "deleted";
}

export interface Found {
  conversation: string;
  seq: number;
  sender: string;
  tsMs: number;
  /** The body, followed by the names of any attachments. */
  text: string;
}

export function messageKey(conversation: string, seq: number | ""): string {
  return `message/${conversation}/${seq}`;
}

export async function allMessages(
  transaction: Transaction,
): Promise<{ conversation: string; seq: number; stored: StoredMessage }[]> {
  return (await transaction.list<StoredMessage>("message/")).map(([key, stored]) => {
    const [conversation = "", seq] = key.split("/");
    return { conversation, seq: Number(seq), stored };
  });
}

/** Returns whether a stored message is the one that the server has at its seq. */
export function isSameMessage(
  stored: StoredMessage,
  payload: MessagePayload | EditedPayload,
): boolean {
  return !stored.id || !("message_id" in payload) || stored.id === payload.message_id;
}

/** Replaces all content that the server has sent with the content that this device has decrypted. */
export function withPlaintext<Payload extends MessagePayload | EditedPayload>(
  payload: Payload,
  found: StoredMessage | undefined,
): Payload {
  const { ciphertext, body_kind, mentions, meta, attachments, ...rest } = payload;
  const empty = { ...rest, body: "" } as Payload;
  const stored = found && isSameMessage(found, payload) ? found : undefined;
  if (("deleted" in payload && payload.deleted) || stored?.problem === "deleted")
    return { ...empty, deleted: true };
  const content =
    stored?.sender === payload.sender && stored.plaintext && parseContent(stored.plaintext.content);
  if (!content) {
    const fallback = stored || !ciphertext ? "mls_invalid" : "mls_not_a_recipient";
    return { ...empty, body_kind: stored?.problem ?? fallback };
  }
  return {
    ...empty,
    body: content.body,
    ...(content.mentions?.length && { mentions: content.mentions }),
    ...(content.meta !== undefined && { meta: content.meta }),
    ...(content.attachments?.length && { attachments: content.attachments }),
  };
}

/** Returns the messages that contain every word, ignoring case and accents. Newest first. */
export async function searchMessages(transaction: Transaction, query: string): Promise<Found[]> {
  const fold = (text: string) => text.normalize("NFKD").replace(/\p{M}/gu, "").toLowerCase();
  const words = fold(query).split(/\s+/);
  const found = (await allMessages(transaction)).flatMap(({ conversation, seq, stored }) => {
    const content = stored.plaintext && parseContent(stored.plaintext.content);
    if (!content || content.archive) return [];
    const text = [content.body, ...(content.attachments ?? []).map(({ name }) => name)].join(" ");
    const folded = fold(text);
    if (!words.every((word) => folded.includes(word))) return [];
    return { conversation, seq, sender: stored.sender, tsMs: stored.tsMs, text };
  });
  return found.sort((a, b) => b.tsMs - a.tsMs || b.seq - a.seq);
}
