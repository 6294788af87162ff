/** Decrypts, verifies and stores the messages of a replica, and removes deleted ones. */

import type { DeletedPayload, EditedPayload, MessagePayload } from "../index.ts";
import { digestOf } from "./bytes.ts";
import { type Plaintext, parseContent, unfrank } from "./content.ts";
import { isSameMessage, messageKey, type StoredMessage } from "./messages.ts";
import type { Replica } from "./replica.ts";

const DISPLACED_MAX = 128;
const ARCHIVES_MAX = 4;
const PAGE = 200;

/**
 * Handles a new message or an edit. When catching up, both carry the message's latest ciphertext.
 * If that belongs to a later epoch, it fails here and succeeds when the log reaches that edit.
 */
export async function applyMessage(
  replica: Replica,
  payload: Partial<MessagePayload> & EditedPayload,
  isEdit: boolean,
): Promise<void> {
  const { transaction, saved } = replica;
  const { seq, sender, ciphertext = "" } = payload;
  if (payload.deleted) return applyDeletion(replica, payload);
  const key = messageKey(replica.id, seq);
  let old = await transaction.get<StoredMessage>(key);
  if (old && !isSameMessage(old, payload)) {
    displace(replica, seq, old);
    old = undefined;
  }
  const digest = await digestOf(ciphertext);
  if (old?.digest === digest || old?.problem === "deleted") return;
  const message = { sender, tsMs: payload.ts_ms, id: payload.message_id };
  if (old) Object.assign(message, { sender: old.sender, tsMs: old.tsMs, id: old.id });

  const recovered = saved.displaced.find((it) => it.digest === digest && it.sender === sender);
  saved.displaced = saved.displaced.filter((it) => it !== recovered);
  const plaintext =
    recovered?.plaintext ??
    (await takeOwn(replica, payload)) ??
    (await decrypt(replica, sender, ciphertext));
  const content = plaintext && parseContent(plaintext.content);
  // The server must not be able to move content to another message or another author.
  const isInPlace =
    content?.edit_of === undefined
      ? !isEdit && content?.client_msg_id === payload.client_msg_id
      : content.edit_of === seq;
  if (content && isInPlace && sender === message.sender) {
    transaction.set(key, { ...message, digest, plaintext } satisfies StoredMessage);
    const [archive] = content.attachments ?? [];
    if (content.archive && archive && sender === replica.context.identity.user)
      saved.archives = [...saved.archives, archive].slice(-ARCHIVES_MAX);
  } else if (old ? isEdit : replica.group) {
    const problem = replica.group ? "mls_invalid" : "mls_not_a_recipient";
    transaction.set(key, { ...message, problem } satisfies StoredMessage);
  }
}

export async function applyDeletion(
  replica: Replica,
  { seq, sender, ts_ms }: Pick<DeletedPayload, "seq" | "sender" | "ts_ms">,
): Promise<void> {
  const key = messageKey(replica.id, seq);
  const old = await replica.transaction.get<StoredMessage>(key);
  const tombstone: StoredMessage = { sender, tsMs: ts_ms, id: old?.id, problem: "deleted" };
  if (old) replica.transaction.set(key, tombstone);
  const sent = await replica.sent();
  if (sent.some((it) => it.seq === seq && it.plaintext))
    replica.setSent(sent.map((it) => (it.seq === seq ? { ...it, plaintext: undefined } : it)));
}

/** Compares the stored messages with history, and removes those that are erased, expired or lost. */
export async function prune(replica: Replica): Promise<void> {
  const { id, transaction, context } = replica;
  const all = await transaction.list<StoredMessage>(messageKey(id, ""));
  const unchecked = new Map(all.map(([seq, stored]) => [Number(seq), stored]));
  for (const first of [...unchecked.keys()].sort((a, b) => a - b)) {
    if (!unchecked.has(first)) continue;
    const query = { after: first - 1, limit: PAGE, at_least_ver: replica.saved.ver };
    const page = await context.http.get("/v1/conversations/{id}/messages", {
      ...replica.request,
      query,
    });
    for (const message of page.messages) {
      const stored = unchecked.get(message.seq);
      unchecked.delete(message.seq);
      if (message.deleted) await applyDeletion(replica, message);
      else if (stored && !isSameMessage(stored, message)) displace(replica, message.seq, stored);
    }
    const nextSeq = page.messages[0]?.seq ?? Infinity;
    for (const [seq, stored] of unchecked) {
      if (seq > page.head_seq) displace(replica, seq, stored);
      if (seq < page.first_seq) transaction.set(messageKey(id, seq), undefined);
      if (seq < nextSeq || seq > page.head_seq) unchecked.delete(seq);
    }
  }
  replica.saved.needsPruning = false;
  await replica.save();
}

function displace({ id, saved, transaction }: Replica, seq: number, stored: StoredMessage): void {
  if (stored.digest) saved.displaced = [...saved.displaced, stored].slice(-DISPLACED_MAX);
  transaction.set(messageKey(id, seq), undefined);
}

/** Returns the plaintext of a message that this device has sent. */
async function takeOwn(
  replica: Replica,
  { sender, ciphertext, client_msg_id }: Partial<MessagePayload>,
): Promise<Plaintext | undefined> {
  if (sender !== replica.context.identity.user) return undefined;
  const sent = await replica.sent();
  const own = sent.find((it) => it.ciphertext === ciphertext);
  // An original that was edited before the log reached it is not needed any more.
  const isDone = (it: (typeof sent)[number]) => it === own || it.id === client_msg_id;
  if (sent.some(isDone))
    replica.setSent(sent.map((it) => (isDone(it) ? { ...it, plaintext: undefined } : it)));
  return own?.plaintext;
}

async function decrypt(
  replica: Replica,
  sender: string,
  ciphertext: string,
): Promise<Plaintext | undefined> {
  const result = await replica.group?.decrypt(ciphertext).catch(() => undefined);
  if (result?.user !== sender) return undefined;
  replica.group = result.next;
  return unfrank(result.data, result.tag).catch(() => undefined);
}
