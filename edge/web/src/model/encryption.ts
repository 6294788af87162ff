// Loads the MLS code once the user has an end-to-end encrypted conversation. The leader tab encrypts
// sends and decrypts events. Every tab decrypts the history that it reads.

import {
  type ClientEvent,
  HearthError,
  type HistoryResponse,
  type MessagePayload,
  type ServerFrame,
} from "@hearth/client";
import type { Encryption } from "@hearth/client/mls";
import { type Cipher, isEncrypted } from "@hearth/client/mls/link";
import { signal } from "@preact/signals";
import { deviceId, http, scoped, tabs } from "../connection/session.ts";
import { readStored, writeStored } from "../storage/local.ts";
import { inBackground } from "./schedule.ts";

export { isEncrypted };

/** The `body_kind` of a message while the MLS code or the key store does not work. */
export const UNAVAILABLE = "mls_unavailable";

/** Changes whenever the devices in a conversation, or the user's trust in them, may have changed. */
export const devicesVersion = signal(0);

let loading: Promise<Encryption> | undefined;

export function loadEncryption(): Promise<Encryption> {
  loading ??= create().catch((error) => {
    loading = undefined;
    throw error;
  });
  return loading;
}

/** Returns whether this browser has keys for the account. */
export function usesEncryption(): boolean {
  return readStored<boolean>(scoped("encryption")) ?? false;
}

/** Sets up this device when the inbox lists its first encrypted conversation. */
export function noteConversation(id: string): void {
  if (isEncrypted(id) && !usesEncryption()) inBackground(loadEncryption());
}

export function apply(event: ClientEvent): void {
  if (event.type === "connected" && tabs.isLeader && usesEncryption())
    inBackground(loading ? loading.then((it) => it.refresh()) : loadEncryption());
  if (event.type === "updated" && isEncrypted(event.conversation)) devicesVersion.value++;
}

export async function decryptPage(id: string, page: HistoryResponse): Promise<HistoryResponse> {
  if (!isEncrypted(id)) return page;
  try {
    return await (await loadEncryption()).decrypt(id, page);
  } catch (error) {
    return { ...page, messages: page.messages.map((message) => unavailable(message, error)) };
  }
}

export const cipher: Cipher = {
  send: async (id, frame) => (await loadEncryption()).send(id, frame),
  async receive(id, frame) {
    try {
      return await (await loadEncryption()).receive(id, frame);
    } catch (error) {
      if (frame.type !== "message.new" && frame.type !== "message.edited") return frame;
      return { ...frame, payload: unavailable(frame.payload, error) } as ServerFrame;
    }
  },
};

async function create(): Promise<Encryption> {
  const { Encryption, IndexedDbKeyStore } = await import("./mls.ts");
  const post = (event: ClientEvent) => tabs.post({ kind: "event", event });
  const encryption = new Encryption({
    http,
    device: deviceId(),
    keys: new IndexedDbKeyStore(scoped("mls")),
    proxy: true,
    forgetLeft: true,
    onImport: (conversation) => post({ type: "outdated", conversation }),
    onError(error, conversation) {
      const { code, message } = error as HearthError;
      if (code === "mls_lost") post({ type: "error", conversation, error: { code, message } });
      else console.debug("encryption is not up to date", error);
    },
  });
  writeStored(scoped("encryption"), true);
  encryption.refresh();
  return encryption;
}

/** A failed request is repeated. Any other failure must not stop the plain conversations. */
function unavailable<Payload extends Partial<MessagePayload>>(payload: Payload, error: unknown) {
  if (error instanceof HearthError) throw error;
  console.warn("a message could not be decrypted", error);
  const hidden = { mentions: undefined, meta: undefined, attachments: undefined };
  return { ...payload, ...hidden, body: "", body_kind: UNAVAILABLE };
}
