/** The public API for encrypted conversations, and the background work that keeps groups current. */

import {
  type AckPayload,
  type AttachmentPayload,
  FileUpload,
  HearthError,
  type HistoryResponse,
  type Http,
  type InboxEntry,
  newMessageId,
  type ServerFrame,
  type UploadOptions,
} from "../index.ts";
import * as archive from "./archive.ts";
import { Background } from "./background.ts";
import { toBase64, toUtf8 } from "./bytes.ts";
import type { EncryptedAttachment, Franking } from "./content.ts";
import { type Context, isRejection } from "./context.ts";
import { loadIdentity, refillKeyPackages } from "./device.ts";
import { downloadFile, encryptFile } from "./files.ts";
import { type Cipher, isEncrypted, type SendFrame } from "./link.ts";
import { review } from "./membership.ts";
import {
  type Found,
  messageKey,
  type StoredMessage,
  searchMessages,
  withPlaintext,
} from "./messages.ts";
import { prune } from "./receiver.ts";
import { conversationKey, Replica } from "./replica.ts";
import { send } from "./sender.ts";
import { type KeyStore, Transaction } from "./store.ts";
import * as trust from "./trust.ts";

/**
 * Every online device could commit a change of members. Each waits for a random time that grows
 * with the group, so that few of them race.
 */
const REVIEW_MS_PER_DEVICE = 300;
const REVIEW_MIN_MS = 1_000;
const REVIEW_MAX_MS = 60_000;
const REFILL_MS = 5_000;

export interface EncryptionOptions {
  http: Http;
  /** This device's id. If the token has a `device` claim, it must be the same. */
  device: string;
  keys: KeyStore;
  /** Transfers files through an edge. See `FileUpload`. */
  proxy?: boolean;
  /** Deletes the keys and decrypted messages of the conversations that the user leaves. */
  forgetLeft?: boolean;
  /** Called when an archive has made earlier messages of a conversation readable. */
  onImport?(conversation: string): void;
  /**
   * Called when background work fails. Temporary failures are retried. The code `mls_lost` means
   * that something this user sent was lost with a region after it had been acknowledged.
   */
  onError?(error: unknown, conversation?: string): void;
}

/**
 * The encrypted conversations of one device. `EncryptedClient` creates one. Several instances may
 * share a key store, for example one in each tab.
 */
export class Encryption implements Cipher {
  readonly #options: EncryptionOptions;
  readonly #stop = new AbortController();
  readonly #background = new Background(this.#stop.signal);
  #context: Promise<Context> | undefined;

  constructor(options: EncryptionOptions) {
    this.#options = options;
  }

  /** Uploads key packages if needed. Until a device has some, others cannot add it to a group. */
  async publishKeys(): Promise<void> {
    await refillKeyPackages(await this.#load());
  }

  /**
   * Publishes keys, catches up in all encrypted conversations, and joins those that lack this
   * device. It runs in the background. Call it after each connection, unless `EncryptedClient` does.
   */
  refresh(): void {
    this.#schedule("refresh", 0, async () => {
      await this.publishKeys();
      const ids = new Set((await this.#encryptedInbox()).map((row) => row.conversation_id));
      for (const id of ids) await this.#locked(id, (it) => it.catchUp().catch(ignoreRejection));
      if (!this.#options.forgetLeft) return;
      for (const [id] of await new Transaction(this.#options.keys).list(conversationKey("")))
        if (!ids.has(id)) this.#forgetSoon(id);
    });
  }

  /**
   * Creates or joins a conversation's group and commits all changes of members now. Otherwise that
   * happens in the background, or before the next send.
   */
  sync(conversation: string): Promise<void> {
    return this.#locked(conversation, async (replica) => {
      await replica.catchUpWithHome();
      await review(replica, true);
    });
  }

  /** Adds the plaintext to a page of an encrypted conversation's history or of one of its threads. */
  decrypt(conversation: string, page: HistoryResponse): Promise<HistoryResponse> {
    return this.#locked(conversation, async (replica) => {
      const epoch = Math.max(0, ...page.messages.map((message) => message.epoch));
      await replica.reach({ ver: page.ver, epoch }).catch(ignoreRejection);
      const messages = page.messages.map(async (it) =>
        withPlaintext(it, await read(replica, it.seq)),
      );
      return { ...page, messages: await Promise.all(messages) };
    });
  }

  /** Returns the users who have devices in the group. It is empty until this device has joined. */
  members(conversation: string): Promise<trust.Member[]> {
    return this.#locked(conversation, ({ group, context }) =>
      trust.membersOf(context.store, group?.leaves ?? [], context.identity.user),
    );
  }

  /**
   * Marks a user's devices as verified. Resolves to false, and changes nothing, if `safetyNumber`
   * is not the current one.
   */
  verify(conversation: string, user: string, safetyNumber: string): Promise<boolean> {
    return this.#locked(conversation, async ({ group, context: { store, identity } }) => {
      const leaves = group?.leaves ?? [];
      const member = (await trust.membersOf(store, leaves, identity.user)).find(
        (it) => it.user === user,
      );
      if (member?.safetyNumber !== safetyNumber) return false;
      await trust.review(
        store,
        user,
        leaves.filter((leaf) => leaf.user === user),
      );
      return true;
    });
  }

  /** Clears the `changed` state of a user without verifying the new devices. */
  acknowledge(user: string): Promise<void> {
    return trust.review(this.#options.keys, user, []);
  }

  /** Searches the messages that this device has decrypted. It sends nothing to the server. */
  search(query: string): Promise<Found[]> {
    return searchMessages(new Transaction(this.#options.keys), query);
  }

  /** Returns the `franking` field for a report. It reveals this one message to the moderators. */
  async franking(conversation: string, seq: number): Promise<Franking | undefined> {
    const { plaintext } = (await this.#locked(conversation, (it) => read(it, seq))) ?? {};
    return plaintext && { plaintext: toBase64(toUtf8(plaintext.content)), key: plaintext.key };
  }

  /** Encrypts and uploads a file. Pass the result in the `attachments` of a message. */
  async upload(plain: File, options?: UploadOptions): Promise<EncryptedAttachment> {
    const { http, proxy } = this.#options;
    const { file, attachment } = await encryptFile(plain);
    const { media_id } = await new FileUpload(http, file, { proxy }).run(options);
    return { ...attachment, media_id };
  }

  /** Downloads and decrypts an attachment. Throws `rejected` if the file was altered. */
  download(attachment: AttachmentPayload, signal?: AbortSignal): Promise<Uint8Array<ArrayBuffer>> {
    const { http, proxy } = this.#options;
    return downloadFile(http, attachment, { proxy, signal });
  }

  /** Sends this device's decrypted history to all of the user's other devices. */
  transferHistory(): Promise<void> {
    return this.#postArchive();
  }

  /**
   * Like `transferHistory`, but a later device can also restore this history with the returned
   * recovery code. Pass an earlier code to use it again.
   */
  async backUp(code: string = archive.newRecoveryCode()): Promise<string> {
    await this.#postArchive(code);
    return code;
  }

  /** Imports the newest backup under this code. Throws `not_found` if there is none. */
  async restoreBackup(code: string): Promise<void> {
    const context = await this.#load();
    for (const id of await archive.archiveGroups(context, await this.#encryptedInbox())) {
      const found = await archive.findBackup(context, id, code);
      if (found) return this.#import(found);
    }
    throw new HearthError({ code: "not_found", message: "no backup has this recovery code" });
  }

  /** Stops the background work, and aborts all requests. */
  close(): void {
    this.#stop.abort(new HearthError({ code: "closed", message: "closed by the program" }));
  }

  send(id: string, frame: SendFrame): Promise<AckPayload> {
    return this.#locked(id, (replica) => send(replica, frame.client_msg_id ?? "", frame.payload));
  }

  receive(id: string, frame: ServerFrame): Promise<ServerFrame> {
    if (frame.type === "conversation.left" && this.#options.forgetLeft) this.#forgetSoon(id);
    return this.#locked(id, async (replica) => {
      const position = frame.payload as { ver: number; epoch: number };
      const wasApplied = position.ver <= (replica.saved.ver ?? 0);
      await replica.accept(frame, position).catch(ignoreRejection);
      if (frame.type === "mls.lost" && frame.payload.sender === replica.context.identity.user) {
        const message = `${frame.payload.client_msg_id} was lost in a failover`;
        this.#options.onError?.(new HearthError({ code: "mls_lost", message }), id);
      }
      if (frame.type !== "message.new" && frame.type !== "message.edited") return frame;
      const { seq } = frame.payload;
      // A frame from a `sync` may carry an edit from an epoch that this device has not reached.
      if (!wasApplied && (await read(replica, seq))?.problem === "mls_invalid")
        await replica.catchUp().catch(ignoreRejection);
      const payload = withPlaintext(frame.payload, await read(replica, seq));
      return { ...frame, payload } as ServerFrame;
    });
  }

  /** Runs `work` on the latest saved state, and then schedules any background work that is due. */
  async #locked<Value>(id: string, work: (replica: Replica) => Promise<Value>): Promise<Value> {
    const context = await this.#load();
    return context.store.lock(conversationKey(id), async () => {
      context.signal.throwIfAborted();
      const replica = await Replica.load(context, id);
      const value = await work(replica);
      const { needsReview, pending, needsPruning, archives } = replica.saved;
      if (replica.usedKeyPackage) this.#schedule("keys", REFILL_MS, () => this.publishKeys());
      if (
        (needsReview || pending || needsPruning || archives.length > 0) &&
        !this.#background.isWaiting(id)
      ) {
        const spreadMs = REVIEW_MS_PER_DEVICE * (replica.group?.leaves.length ?? 1);
        const delayMs = REVIEW_MIN_MS + Math.random() * Math.min(spreadMs, REVIEW_MAX_MS);
        this.#schedule(id, delayMs, () => this.#maintain(id));
      }
      return value;
    });
  }

  async #maintain(id: string): Promise<void> {
    const [next] = await this.#locked(id, async (replica) => {
      if (replica.saved.needsPruning) await prune(replica);
      if (replica.saved.needsReview || replica.saved.pending) {
        await replica.catchUp();
        await review(replica, false);
      }
      return replica.saved.archives;
    });
    if (!next) return;
    await this.#import(next).catch((error) => {
      ignoreRejection(error);
      this.#options.onError?.(error, id);
    });
    await this.#locked(id, (replica) => {
      replica.saved.archives = replica.saved.archives.filter((it) => it.key !== next.key);
      return replica.save();
    });
  }

  #forgetSoon(id: string): void {
    this.#schedule(`forget ${id}`, 0, () => this.#locked(id, (replica) => replica.eraseIfLeft()));
  }

  /** `name` is a conversation's id for the work on its group. */
  #schedule(name: string, delayMs: number, work: () => Promise<void>): void {
    const conversation = isEncrypted(name) ? name : undefined;
    const onError = (error: unknown) => this.#options.onError?.(error, conversation);
    this.#background.schedule(name, delayMs, work, onError);
  }

  async #postArchive(code?: string): Promise<void> {
    const context = await this.#load();
    let [id] = await archive.archiveGroups(context, await this.#encryptedInbox());
    const body = { name: archive.ARCHIVE_GROUP, members: [], encryption: "mls" as const };
    id ??= (await context.http.post("/v1/groups", { body })).conversation_id;
    const file = await this.upload(await archive.writeArchive(context.store));
    const meta = code === undefined ? undefined : { key_backup: await archive.wrapKey(code, file) };
    await this.#locked(id, async (replica) => {
      // Include devices that have published keys but have not joined this group yet.
      Object.assign(replica.saved, { needsReview: true, addsOwnDevices: true });
      await send(replica, newMessageId(), { body: "", attachments: [file], archive: true, meta });
    });
  }

  async #import(file: EncryptedAttachment): Promise<void> {
    const conversations = archive.readArchive(await this.download(file, this.#stop.signal));
    for (const { conversation_id: id } of await this.#encryptedInbox()) {
      const messages = conversations.get(id);
      if (!messages) continue;
      const isChanged = await this.#locked(id, async (replica) => {
        let added = 0;
        for (const [seq, message] of messages) {
          const old = await read(replica, seq);
          if (old && old.problem !== "mls_not_a_recipient") continue;
          replica.transaction.set(messageKey(id, seq), message);
          added++;
        }
        // The archive may contain messages that have been deleted since.
        if (added > 0) await prune(replica);
        return added > 0;
      });
      if (isChanged) this.#options.onImport?.(id);
    }
  }

  async #encryptedInbox(): Promise<InboxEntry[]> {
    const rows: InboxEntry[] = [];
    let cursor: string | undefined;
    do {
      const request = { query: { cursor, limit: 200 }, signal: this.#stop.signal };
      const page = await this.#options.http.get("/v1/inbox", request);
      rows.push(...page.conversations.filter((row) => isEncrypted(row.conversation_id)));
      cursor = page.next ?? undefined;
    } while (cursor);
    return rows;
  }

  #load(): Promise<Context> {
    const { http, keys: store, device } = this.#options;
    this.#context ??= loadIdentity(store, http, device).then(
      (identity) => ({ http, store, identity, signal: this.#stop.signal }),
      (error) => {
        this.#context = undefined;
        throw error;
      },
    );
    return this.#context;
  }
}

function read({ id, transaction }: Replica, seq: number): Promise<StoredMessage | undefined> {
  return transaction.get(messageKey(id, seq));
}

/** For reads that can do without the server's answer, for example after the user was removed. */
function ignoreRejection(error: unknown): void {
  if (!isRejection(error)) throw error;
}
