/**
 * Archives of decrypted history, for a transfer to the user's other devices or for a backup. An
 * archive is an encrypted attachment in a hidden group whose only member is the user. A backup also
 * has the attachment's key in the message's `meta`, encrypted under a recovery code.
 */

import { HearthError } from "../index.ts";
import { type Bytes, fromBase64, fromUtf8, randomBytes, toBase64, toUtf8 } from "./bytes.ts";
import { type EncryptedAttachment, parseContent } from "./content.ts";
import type { Context } from "./context.ts";
import { seal, unseal } from "./files.ts";
import { allMessages, type StoredMessage } from "./messages.ts";
import { type KeyStore, Transaction } from "./store.ts";

export const ARCHIVE_GROUP = "hearth:archive";
const BASE32 = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

interface ArchivedMessage {
  conversation_id: string;
  seq: number;
  sender: string;
  ts_ms: number;
  content: string;
  franking_key: string;
}

export async function writeArchive(store: KeyStore): Promise<File> {
  const messages = (await allMessages(new Transaction(store))).flatMap(
    ({ conversation, seq, stored: { sender, tsMs, plaintext } }): ArchivedMessage[] => {
      if (!plaintext || parseContent(plaintext.content)?.archive) return [];
      const { content, key: franking_key } = plaintext;
      return [{ conversation_id: conversation, seq, sender, ts_ms: tsMs, content, franking_key }];
    },
  );
  const json = JSON.stringify({ version: 1, messages });
  return new File([json], "history.json", { type: "application/json" });
}

/** Returns the messages of an archive by conversation and seq. */
export function readArchive(bytes: Bytes): Map<string, Map<number, StoredMessage>> {
  const conversations = new Map<string, Map<number, StoredMessage>>();
  try {
    const archive: { version: number; messages: ArchivedMessage[] } = JSON.parse(fromUtf8(bytes));
    if (archive.version !== 1) throw new Error("unknown version");
    for (const { conversation_id: id, seq, sender, ts_ms, ...rest } of archive.messages) {
      if (!/^\w+$/.test(id) || !Number.isSafeInteger(seq) || seq < 1) continue;
      const plaintext = { content: rest.content, key: rest.franking_key };
      const messages = conversations.get(id) ?? new Map();
      conversations.set(id, messages.set(seq, { sender, tsMs: ts_ms, plaintext }));
    }
  } catch {
    throw new HearthError({ code: "rejected", message: "the archive has an unknown format" });
  }
  return conversations;
}

/** Returns the groups that contain the user's archives. Another user could use the same name. */
export async function archiveGroups(
  { http, signal }: Context,
  inbox: { conversation_id: string; name?: string | null }[],
): Promise<string[]> {
  const ids = [];
  for (const { conversation_id: id } of inbox.filter(({ name }) => name === ARCHIVE_GROUP)) {
    const group = await http.get("/v1/groups/{id}", { path: { id }, signal });
    if (group.member_count === 1) ids.push(id);
  }
  return ids;
}

/** Returns 160 random bits in base32, in eight groups of four. */
export function newRecoveryCode(): string {
  const letters = Array.from(randomBytes(32), (byte) => BASE32[byte % 32]).join("");
  return letters.replace(/.{4}(?!$)/g, "$&-");
}

export async function wrapKey(code: string, archive: EncryptedAttachment): Promise<string> {
  return toBase64(await seal(await backupKey(code), toUtf8(JSON.stringify(archive))));
}

/** Returns the archive of the newest backup in a group that the code decrypts. */
export async function findBackup(
  { http, signal }: Context,
  id: string,
  code: string,
): Promise<EncryptedAttachment | undefined> {
  const key = await backupKey(code);
  for (let before: number | undefined, hasMore = true; hasMore; ) {
    const request = { path: { id }, query: { before, limit: 200 }, signal };
    const page = await http.get("/v1/conversations/{id}/messages", request);
    before = page.messages[0]?.seq;
    hasMore = page.has_more;
    for (const { meta } of page.messages.reverse()) {
      try {
        const wrapped = fromBase64((meta as { key_backup: string }).key_backup);
        return JSON.parse(fromUtf8(await unseal(key, wrapped)));
      } catch {
        // This message is a transfer, or a backup under another code.
      }
    }
  }
  return undefined;
}

async function backupKey(code: string): Promise<Bytes> {
  const letters = code.toUpperCase().replace(/[\s-]/g, "");
  if (!/^[A-Z2-7]{32}$/.test(letters))
    throw new HearthError({ code: "bad_request", message: "the recovery code is malformed" });
  const bits = letters.replace(/./g, (it) => BASE32.indexOf(it).toString(2).padStart(5, "0"));
  const secret = Uint8Array.from(bits.match(/.{8}/g) ?? [], (byte) => Number.parseInt(byte, 2));
  const material = await crypto.subtle.importKey("raw", secret, "HKDF", false, ["deriveBits"]);
  const info = toUtf8("hearth key backup v1");
  const algorithm = { name: "HKDF", hash: "SHA-256", salt: new Uint8Array(), info };
  return new Uint8Array(await crypto.subtle.deriveBits(algorithm, material, 256));
}
