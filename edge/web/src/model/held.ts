// Stores the messages that wait for an upload, which the outbox cannot take yet. Each tab has a list
// and holds its lock. When a tab closes, the one that gets the lock sends its messages.

import { type AttachmentPayload, type MessageContent, newMessageId } from "@hearth/client";
import { signal } from "@preact/signals";
import { scoped } from "../connection/session.ts";
import { Database } from "../storage/database.ts";
import { keysUnder, readStored, writeStored } from "../storage/local.ts";
import type { Upload, UploadSource } from "./upload.ts";

/** A submitted message that waits for its uploads or for an earlier message. */
export interface Held<File = Upload> {
  /** The `client_msg_id`, so that a message is sent once even if a tab closes while it leaves. */
  id: string;
  conversation: string;
  payload: MessageContent;
  uploads: File[];
  /** Orders the messages of all tabs. */
  position: number;
  /** Set while the outbox stores the message. */
  isLeaving?: boolean;
}

interface StoredUpload {
  key: string;
  name: string;
  attachment?: AttachmentPayload;
}

const PREFIX = "held/";
const OWN = PREFIX + newMessageId();

/** The messages that other tabs hold. */
export const heldElsewhere = signal<Held<unknown>[]>([]);

let database: Database | undefined;
const files = () => (database ??= new Database(scoped("files")));
/** The files in this tab's list, and those that are about to move there from a closed tab's. */
let storedKeys = new Set<string>();
const inherited = new Set<string>();

/** Replaces this tab's list. The texts are stored synchronously, and each file only once. */
export function saveHeld(messages: Held[]): void {
  const keys = new Set<string>();
  const list = messages.map(({ isLeaving, uploads, ...message }) => ({
    ...message,
    uploads: uploads.map(({ key, name, file, attachment }): StoredUpload => {
      keys.add(key);
      if (file && !storedKeys.has(key) && !inherited.delete(key)) void files().write(key, file);
      // An upload expires, so it is repeated unless the message may have been sent with it.
      return { key, name, attachment: isLeaving || !file ? attachment.value : undefined };
    }),
  }));
  writeStored(scoped(OWN), list.length > 0 ? list : undefined);
  for (const key of storedKeys) if (!keys.has(key)) void files().delete(key);
  storedKeys = keys;
}

/** Passes the messages of each closed tab to `adopt`, which must save them at once. */
export function watchClosedTabs(adopt: (messages: Held<UploadSource>[]) => void): void {
  const requested = new Set<string>();
  const read = (list: string) => readStored<Held<StoredUpload>[]>(list) ?? [];
  const takeOver = async (list: string) => {
    adopt(await Promise.all(read(list).map(withFiles)));
    writeStored(list, undefined);
    scan();
    // The lock is kept, because another tab may still see the list for a moment.
    await new Promise(() => {});
  };
  const scan = () => {
    const lists = keysUnder(scoped(PREFIX)).filter((key) => key !== scoped(OWN));
    heldElsewhere.value = lists.flatMap(read);
    for (const list of lists) {
      if (!requested.has(list)) void navigator.locks.request(list, () => takeOver(list));
      requested.add(list);
    }
  };
  void navigator.locks.request(scoped(OWN), () => new Promise(() => {}));
  addEventListener("storage", scan);
  scan();
}

async function withFiles(message: Held<StoredUpload>): Promise<Held<UploadSource>> {
  const uploads = message.uploads.map(async (upload) => {
    inherited.add(upload.key);
    return upload.attachment ? upload : { ...upload, file: await files().read<File>(upload.key) };
  });
  return { ...message, uploads: await Promise.all(uploads) };
}
