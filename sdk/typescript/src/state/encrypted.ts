/** Helpers for encrypted conversations that need no keys. */

import { isEncrypted, type MessagePayload } from "../index.ts";

const BASE32 = "abcdefghijklmnopqrstuvwxyz234567";
const KIND_DIRECT = 1;

/** The kind is part of the id, like the encryption. See `ConversationId` in crates/protocol/wire. */
export function isEncryptedDirect(id: string): boolean {
  const digit = (index: number) => BASE32.indexOf(id.charAt("cnv_".length + index));
  return isEncrypted(id) && (((digit(0) & 1) << 2) | (digit(1) >> 3)) === KIND_DIRECT;
}

/** Returns whether a message has no text until keys have been loaded, approved or confirmed. */
export function awaitsKeys(message?: MessagePayload): boolean {
  return ["keys_unavailable", "not_approved", "unconfirmed"].includes(message?.body_kind ?? "");
}
