/**
 * Encrypts and sends one message or edit. The advanced key is saved with the ciphertext before the
 * request, so a crash never reuses a key and a retry repeats the same bytes.
 */

import { type AckPayload, HearthError, type MessageContent } from "../index.ts";
import { digestOf, toUtf8 } from "./bytes.ts";
import {
  type Content,
  frank,
  isEncryptedAttachment,
  newPlaintext,
  parseContent,
} from "./content.ts";
import { isOutdated, isRejection, tryLater } from "./context.ts";
import { review } from "./membership.ts";
import { messageKey, type StoredMessage } from "./messages.ts";
import type { Replica, SentMessage } from "./replica.ts";

const ATTEMPTS_MAX = 8;
/** Sending an older id again fails with `client_msg_id_reused`, because its ciphertext is gone. */
const REMEMBERED_MAX = 64;
/** The protocol's limit on a plain body, which the server cannot enforce here. */
const BODY_BYTES_MAX = 16_384;

export interface Outgoing extends MessageContent {
  /** The message to edit. */
  seq?: number;
  /** Set for an archive of the user's history. `meta` is then sent unencrypted. */
  archive?: boolean;
}

export async function send(replica: Replica, id: string, message: Outgoing): Promise<AckPayload> {
  validate(message);
  const contentDigest = await digestOf(JSON.stringify(message));
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    let sent = (await replica.sent()).find((it) => it.id === id);
    if (sent && sent.contentDigest !== contentDigest) {
      const failure = {
        code: "client_msg_id_reused",
        message: "another message has this id",
      } as const;
      throw new HearthError(failure);
    }
    if (!sent) {
      // A member who was just added must be in the group before the message is encrypted.
      await replica.catchUpWithHome();
      await review(replica, true);
      sent = { id, contentDigest, seq: message.seq, ...(await encrypt(replica, id, message)) };
      replica.setSent([...(await replica.sent()), sent].slice(-REMEMBERED_MAX));
      await replica.save();
    }
    try {
      return await post(replica, sent, message);
    } catch (error) {
      if (!isRejection(error)) throw error;
      replica.setSent((await replica.sent()).filter((it) => it.id !== id));
      replica.saved.needsReview ||= isOutdated(error);
      await replica.save();
      if (!isOutdated(error)) throw error;
    }
  }
  throw tryLater("the encrypted group keeps changing");
}

function validate({ body = "", attachments = [] }: Outgoing): void {
  const bytes = toUtf8(body).length;
  if (bytes > BODY_BYTES_MAX)
    throw new HearthError({ code: "too_large", message: "the body is too long" });
  if (bytes === 0 && attachments.length === 0)
    throw new HearthError({ code: "bad_request", message: "the message is empty" });
  if (!attachments.every(isEncryptedAttachment))
    throw new HearthError({ code: "bad_request", message: "an attachment is not encrypted" });
}

async function encrypt(replica: Replica, id: string, message: Outgoing) {
  const { group, transaction, context } = replica;
  const { body = "", seq, mentions, meta, archive } = message;
  if (!group) throw tryLater("this device is not in the encrypted group");
  if (archive && group.leaves.some(({ user }) => user !== context.identity.user))
    throw new HearthError({ code: "forbidden", message: "another user could read the archive" });
  // An edit replaces the ciphertext that contains the keys of the attachments.
  const original = seq
    ? await transaction.get<StoredMessage>(messageKey(replica.id, seq))
    : undefined;
  const { attachments } =
    (original?.plaintext && parseContent(original.plaintext.content)) ?? message;
  const content = { body, client_msg_id: id, edit_of: seq, mentions, attachments, archive };
  const json = JSON.stringify({ ...content, meta: archive ? undefined : meta } as Content);
  if (!parseContent(json))
    throw new HearthError({ code: "bad_request", message: "the message is malformed" });
  const plaintext = newPlaintext(json);
  const { data, tag } = await frank(plaintext);
  const { ciphertext, next } = await group.encrypt(data, tag);
  replica.group = next;
  return { ciphertext, plaintext };
}

function post(replica: Replica, sent: SentMessage, message: Outgoing): Promise<AckPayload> {
  const { id, request, context } = replica;
  const { query, signal } = request;
  const { seq, reply_to, thread, attachments, archive, meta } = message;
  const body = { client_msg_id: sent.id, ciphertext: sent.ciphertext, require_current_epoch: true };
  if (seq !== undefined) {
    const route = "/v1/conversations/{id}/messages/{seq}";
    return context.http.patch(route, { path: { id, seq }, query, body, signal });
  }
  const visible = {
    conversation_id: id,
    reply_to,
    thread,
    attachments: attachments?.map(({ media_id }) => ({ media_id })),
    meta: archive ? meta : undefined,
  };
  return context.http.post("/v1/messages", { query, body: { ...body, ...visible }, signal });
}
