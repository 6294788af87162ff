// Loads the encryption core after the first paint. The leader tab encrypts sends and decrypts
// events. Every tab decrypts the history that it reads.

import { HearthError, type HistoryResponse, type MessagePayload } from "@hearth/client";
import { Encryption, IndexedDbKeyStore, type Notice } from "@hearth/client/mls";
import { isEncrypted } from "@hearth/client/mls/link";
import { awaitsKeys, isEncryptedDirect } from "@hearth/client/state";
import { signal } from "@preact/signals";
import {
  deviceId,
  http,
  isSigningOut,
  me,
  observers,
  scoped,
  tabs,
} from "../connection/session.ts";
import { isEmbedded } from "../embed/host.ts";
import { readStored, writeStored } from "../storage/local.ts";
import { t } from "../text/language.ts";

export { awaitsKeys, isEncrypted, isEncryptedDirect };

/** With more users in one warning, the earliest are dropped. */
const NEWCOMERS_MAX = 200;

/** The users who have appeared in a conversation's group since the user last dismissed them. */
export type Newcomers = "added" | "intruders";

/** Changes whenever the devices in a conversation, or the user's trust in them, may have changed. */
export const devicesVersion = signal(0);
export const firstPaint = Promise.withResolvers<void>();

let loading: Promise<Encryption> | undefined;
/** The latest binding of each direct conversation, which keeps the sends that await it in order. */
const bindings = new Map<string, { peer: string; done: Promise<void> }>();

observers.push(async (exchange) => {
  // A failure of the key store must not make a removal seem to have failed.
  if (loading && /(members|bans|devices)(\/\{\w+\})?$/.test(exchange.route))
    await loading.then((encryption) => encryption.observe(exchange)).catch(console.warn);
});

export function loadEncryption(): Promise<Encryption> {
  loading ??= create();
  return loading;
}

/** An embedded page cannot store keys, so it must not become one of the user's devices. */
export function isUnreadable(id: string): boolean {
  return isEmbedded && isEncrypted(id);
}

/** Fails unless `id` is the encrypted conversation with `peer` and nobody else. */
export function bindDirect(id: string, peer: string): Promise<void> {
  const known = bindings.get(id);
  if (known?.peer === peer) return known.done;
  if (!wasBound(id, peer)) writeStored(scoped(`peer/${id}`), undefined);
  const done = loadEncryption()
    .then((encryption) => encryption.bindDirect(id, peer))
    .then(() => writeStored(scoped(`peer/${id}`), peer))
    .catch((error) => {
      bindings.delete(id);
      throw error.code === "forbidden" ? new WrongPeerError(t.e2ee.wrongPeer) : error;
    });
  bindings.set(id, { peer, done });
  return done;
}

/** Returns whether the latest binding, possibly of an earlier visit, has succeeded with `peer`. */
export function wasBound(id: string, peer: string): boolean {
  return readStored(scoped(`peer/${id}`)) === peer;
}

export class WrongPeerError extends Error {}

export async function decryptPage(id: string, page: HistoryResponse): Promise<HistoryResponse> {
  if (!isEncrypted(id)) return page;
  try {
    return await (await loadEncryption()).decrypt(id, page);
  } catch (error) {
    // A failed request is repeated.
    if (!isLocalFailure(error)) throw error;
    console.warn("messages could not be decrypted", error);
    return { ...page, messages: page.messages.map(unavailable) };
  }
}

/** Returns whether the core or its key store has failed, as opposed to a request. */
export function isLocalFailure(error: unknown): boolean {
  return !(error instanceof HearthError) || error.code === "internal";
}

/** Sends a read receipt over HTTP. An unapproved device sends none for encrypted messages. */
export async function sendRead(id: string, seq: number, thread?: number): Promise<unknown> {
  if (isEncrypted(id)) return (await loadEncryption()).sendReceipt(id, "read", seq, thread);
  const body = { kind: "read", seq, thread } as const;
  return http.post("/v1/conversations/{id}/receipts", { path: { id }, body });
}

export function newcomers(id: string, kind: Newcomers): string[] {
  return readStored<string[]>(scoped(`${kind}/${id}`)) ?? [];
}

export function dismissNewcomers(id: string, kind: Newcomers, shown: string[]): void {
  const rest = newcomers(id, kind).filter((user) => !shown.includes(user));
  writeStored(scoped(`${kind}/${id}`), rest.length > 0 ? rest : undefined);
  tabs.post({ kind: "encryption" });
}

function addNewcomers(id: string, kind: Newcomers, users: string[]): void {
  const all = [...new Set([...newcomers(id, kind), ...users])].slice(-NEWCOMERS_MAX);
  if (users.length > 0) writeStored(scoped(`${kind}/${id}`), all);
}

async function create(): Promise<Encryption> {
  if (isEmbedded) throw new Error(t.embedded.encrypted);
  await firstPaint.promise;
  // Opening the key store would create it again.
  if (isSigningOut.value) throw new Error("the user is signing out");
  const encryption = new Encryption({
    http,
    user: me,
    device: deviceId(),
    keys: new IndexedDbKeyStore(scoped("mls")),
    proxy: true,
    forgetLeft: true,
    onNotice,
    onError: (error) => console.debug("encryption is not up to date", error),
  });
  isSigningOut.subscribe((isLeaving) => isLeaving && encryption.close());
  return encryption;
}

/** Runs only in the tab whose operation caused the notice. */
function onNotice(notice: Notice): void {
  if (isSigningOut.value) return;
  if (notice.type === "intruder") addNewcomers(notice.conversation, "intruders", [notice.user]);
  if (notice.type === "recipients_changed" && !isEncryptedDirect(notice.conversation)) {
    const others = notice.added.filter((user) => user !== me);
    addNewcomers(notice.conversation, "added", others);
  }
  if (notice.type === "imported")
    for (const conversation of notice.conversations)
      tabs.post({ kind: "event", event: { type: "outdated", conversation } });
  tabs.post({ kind: "encryption", notice });
}

function unavailable(message: MessagePayload): MessagePayload {
  const { message_id, sender, device_id, seq, ver, epoch, ts_ms, thread, deleted } = message;
  const envelope = { message_id, sender, device_id, seq, ver, epoch, ts_ms, thread, deleted };
  return { ...envelope, body: "", body_kind: "keys_unavailable" };
}
