/** The rules for encrypted conversations that also bind a client without encryption. No I/O. */

import { type Failure, HearthError } from "../error.ts";

/** A canonical id whose bytes 8 to 13 are the marker. See `ConversationId` in crates/protocol/wire. */
const ENCRYPTED_ID =
  /^cnv_[a-z2-7]{12}[bdfhjlnprtvxz357]ysnjrjqaa[i-p][a-z2-7]{13}[acegikmoqsuwy246]$/;

export const NEEDS_ENCRYPTION: Failure = {
  code: "bad_request",
  message: "the conversation is encrypted",
};

/** A request and its response. `id` is the parameter of that name in the route, or empty. */
export interface Exchange {
  method: string;
  route: string;
  id: string;
  path?: Record<string, string | number>;
  body?: unknown;
  response?: unknown;
}

type Fields = Record<string, unknown>;

/**
 * Returns whether a conversation is end-to-end encrypted. That is part of its id, so a server
 * cannot present it as plain.
 */
export function isEncrypted(conversation: unknown): boolean {
  return typeof conversation === "string" && ENCRYPTED_ID.test(conversation);
}

/** Throws if a request would reveal content, or acknowledge messages that nobody has decrypted. */
export function checkRequest({ route, id, body }: Exchange): void {
  const fields = body as Fields | undefined;
  if (!fields || !(fields.draft || /(messages(\/\{seq\})?|receipts)$/.test(route))) return;
  if (isEncrypted(id || fields.conversation_id) && (fields.body || !fields.ciphertext))
    throw new HearthError(NEEDS_ENCRYPTION);
}

/** Throws if the server has ignored `encryption`, and removes content that it has made up. */
export function checkResponse({ route, id, body, response }: Exchange): void {
  if ((body as Fields)?.encryption === "mls" && !isEncrypted((response as Fields)?.conversation_id))
    throw new HearthError({ code: "unsupported", message: "the conversation is not encrypted" });
  // A report contains the text that its reporter has revealed.
  if (!route.includes("/reports")) removeContent(response, id);
}

/** Empties every message of an encrypted conversation in a response or frame. */
export function removeContent(value: unknown, outer?: unknown): void {
  if (typeof value !== "object" || !value) return;
  const fields = value as Fields;
  const id = isEncrypted(outer) ? outer : fields.conversation_id;
  for (const name in fields) {
    if (isEncrypted(id)) {
      if (/^(body|preview|snippet)$/.test(name)) fields[name] &&= "";
      // In a list of conversations or threads, `mentions` is a count.
      if (/^(username|mentions|draft|attachments)$/.test(name) && typeof fields[name] !== "number")
        delete fields[name];
      // The `meta` of the group itself is not encrypted.
      if ("seq" in fields || "sender" in fields || "body" in fields) delete fields.meta;
    }
    if (name !== "meta") removeContent(fields[name], id);
  }
}
