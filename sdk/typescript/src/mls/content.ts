/**
 * The plaintext of a message, and its franking tag, with which a reporter can prove to the server
 * what the sender wrote.
 */

import type { AttachmentPayload } from "../index.ts";
import {
  type Bytes,
  concat,
  fromBase64,
  fromUtf8,
  randomBytes,
  toBase64,
  toUtf8,
} from "./bytes.ts";

const KEY_BYTES = 32;
const ATTACHMENTS_MAX = 10;

/** An attachment with the secrets that decrypt it. Send it only in encrypted conversations. */
export interface EncryptedAttachment extends AttachmentPayload {
  key: string;
  sha256: string;
}

export interface Content {
  body: string;
  client_msg_id: string;
  edit_of?: number;
  mentions?: string[];
  meta?: unknown;
  attachments?: EncryptedAttachment[];
  /** Marks the attachment as an archive of the user's history. */
  archive?: boolean;
}

/** The `franking` field of a report. */
export interface Franking {
  plaintext: string;
  key: string;
}

/** The content as JSON, exactly as it was sent, and its franking key in base64. */
export interface Plaintext {
  content: string;
  key: string;
}

export function newPlaintext(content: string): Plaintext {
  return { content, key: toBase64(randomBytes(KEY_BYTES)) };
}

/** Returns the MLS application data and authenticated data. */
export async function frank({ content, key }: Plaintext): Promise<{ data: Bytes; tag: Bytes }> {
  const tag = await crypto.subtle.sign("HMAC", await hmacKey(key), toUtf8(content));
  return { data: concat(fromBase64(key), toUtf8(content)), tag: new Uint8Array(tag) };
}

/** Reverses `frank`. Throws if the tag is wrong, because the message could not be reported. */
export async function unfrank(data: Uint8Array, tag: Uint8Array): Promise<Plaintext> {
  const key = toBase64(data.subarray(0, KEY_BYTES));
  const content = data.slice(KEY_BYTES);
  if (!(await crypto.subtle.verify("HMAC", await hmacKey(key), tag.slice(), content)))
    throw new Error("the franking tag is wrong");
  return { content: fromUtf8(content), key };
}

/** Parses content that no server has validated. Returns `undefined` if it is malformed. */
export function parseContent(json: string): Content | undefined {
  try {
    // Other SDKs may write null for an absent field.
    const present = (value: object) =>
      Object.fromEntries(Object.entries(value).filter(([, field]) => field !== null));
    const content = present(JSON.parse(json));
    content.attachments &&= content.attachments.map(present);
    const { body, client_msg_id, mentions = [], attachments = [] } = content;
    const isValid =
      [body, client_msg_id].every(isText) &&
      mentions.every(isText) &&
      attachments.length <= ATTACHMENTS_MAX &&
      attachments.every(isEncryptedAttachment);
    return isValid ? (content as Content) : undefined;
  } catch {
    return undefined;
  }
}

export function isEncryptedAttachment(file: AttachmentPayload): file is EncryptedAttachment {
  const { media_id, key, sha256, name = "", content_type = "" } = file as EncryptedAttachment;
  const { bytes = 0, width = 0, height = 0, duration_ms = 0 } = file;
  return (
    [media_id, key, sha256, name, content_type].every(isText) &&
    [bytes, width, height, duration_ms].every(Number.isSafeInteger)
  );
}

function isText(value: unknown): boolean {
  return typeof value === "string";
}

function hmacKey(key: string): Promise<CryptoKey> {
  const algorithm = { name: "HMAC", hash: "SHA-256" };
  return crypto.subtle.importKey("raw", fromBase64(key), algorithm, false, ["sign", "verify"]);
}
