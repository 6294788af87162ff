/**
 * Drives the outbox: writes its entries to the store and reports their outcome to the application.
 */

import { validateOperation } from "./core/frames.ts";
import { type Ack, type Operation, Outbox, type OutboxEntry } from "./core/outbox.ts";
import { idsOf, isSameOwner, isSameUser, namesUser, type Owner } from "./core/owner.ts";
import type { Emitter } from "./emitter.ts";
import { type Failure, HearthError } from "./error.ts";
import type { Settings } from "./options.ts";
import { MemoryStore } from "./store/memory.ts";
import type { Store } from "./store.ts";
import { type Deferred, deferred, withTimeout } from "./waiting.ts";

/** A store operation that takes longer than this counts as failed. */
const STORE_TIMEOUT_MS = 15_000;

export interface SendOptions {
  /** The `client_msg_id`. The same operation with the same id is applied only once. */
  id?: string;
  /** The W3C trace context of the caller's span. It is sent only over WebSocket. */
  traceparent?: string;
}

/**
 * A queued operation. Neither promise rejects because of a lost connection, and neither has to be
 * awaited.
 */
export interface Sent {
  id: string;
  /** Resolves when the entry is in the store, or only in memory if `state.storeFailed` is set. */
  queued: Promise<void>;
  /** Resolves when the change is durable on the server, with the durability stated in the ack. */
  acked: Promise<Ack>;
  /** See `Client.discard`. */
  cancel(): Promise<boolean>;
}

/** Returns a `client_msg_id` of 128 random bits. */
export function newMessageId(randomBytes?: (length: number) => Uint8Array): string {
  const bytes = randomBytes?.(16) ?? globalThis.crypto?.getRandomValues?.(new Uint8Array(16));
  if (!bytes) throw new TypeError("this runtime needs the option `randomBytes`");
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

export class Sends {
  readonly outbox: Outbox = new Outbox();
  readonly #store: Store;
  readonly #capacity: number;
  readonly #emitter: Emitter;
  /** The entries of this run and the client's requests share this object. */
  readonly #owner: Owner;
  /** The stored entries that are not known to be this user's. They stay in the store. */
  #others: OutboxEntry[] = [];
  readonly #acks = new Map<string, Deferred<Ack>>();
  readonly #writes = new Set<Promise<unknown>>();
  /**
   * New entries wait for this promise, so that they are queued after those from the previous run.
   */
  readonly #restored: Promise<void>;
  #position = 0;
  #lacksToken = false;

  constructor(settings: Settings, emitter: Emitter) {
    this.#store = settings.store ?? new MemoryStore();
    this.#capacity = settings.outboxMessages;
    this.#emitter = emitter;
    this.#owner = settings.owner;
    this.#restored = this.#restore();
  }

  /** Records what the first token or a session has shown. Call it before a session sends. */
  identify(found: Owner): void {
    if (isSameOwner(found, this.#owner) && this.#emitter.state.edge) return;
    this.#emitter.update({ owner: { ...Object.assign(this.#owner, found) } });
    this.#selectOwn();
  }

  /** Records that the token source has failed to name a user. */
  onNoToken(): void {
    if (this.#lacksToken) return;
    this.#lacksToken = true;
    this.#selectOwn();
  }

  enqueue(operation: Operation, id: string): Sent {
    const queued = deferred();
    const acked = deferred<Ack>();
    this.#admit(id, operation, acked).then(queued.resolve, (error) => {
      queued.reject(error);
      acked.reject(error);
    });
    return { id, queued: queued.promise, acked: acked.promise, cancel: () => this.discard(id) };
  }

  async discard(id: string): Promise<boolean> {
    await this.#restored;
    const entry = this.#emitter.isClosed ? undefined : this.outbox.discard(id);
    await this.changed(entry);
    return entry !== undefined;
  }

  /**
   * Publishes a change to the outbox. Only final outcomes are stored, because a new run restarts
   * pending entries as `queued`.
   */
  async changed(entry: OutboxEntry | undefined): Promise<void> {
    if (!entry) return;
    const isPending = entry.status === "queued" || entry.status === "sending";
    const written = isPending ? undefined : this.#settle(entry);
    this.#emitter.emit({ type: "outbox", entry });
    await written;
  }

  /** Rejects all pending acks. Resolves when all writes to the store have finished. */
  async close(error: Failure): Promise<void> {
    await this.#restored;
    for (const ack of this.#acks.values())
      ack.reject(new HearthError({ ...error, code: "closed" }));
    this.#acks.clear();
    // An erased user can never send these entries, so their text must not stay on the device.
    if (error.code === "erased")
      for (const { id } of this.outbox.entries) void this.#withStore((store) => store.delete(id));
    await Promise.all(this.#writes);
  }

  async #restore(): Promise<void> {
    this.#others = (await this.#withStore((store) => store.load())) ?? [];
    this.#selectOwn();
  }

  /** Divides the entries between the outbox and `#others`, and stores the owner of new ones. */
  #selectOwn(): void {
    const entries = [...this.#others.splice(0), ...this.outbox.entries];
    for (const stored of entries.sort((a, b) => a.position - b.position)) {
      this.#position = stored.position;
      const isNew = stored.owner === this.#owner;
      if (isNew) void this.#withStore((store) => store.put(stored));
      const isOwn = isNew || this.#isOwn(stored);
      const shown = this.outbox.find(stored.id);
      const changed = isOwn ? this.outbox.push(stored) : this.outbox.discard(stored.id);
      if (!isOwn) this.#others.push(stored);
      if (changed && changed !== shown) this.#emitter.emit({ type: "outbox", entry: changed });
    }
  }

  /** Returns whether this client may show and send an entry of an earlier run. */
  #isOwn({ owner }: OutboxEntry): boolean {
    const { account } = this.#store;
    // If only one of the two users is known, the name of the store stands for the other.
    const ids = idsOf(idsOf(owner)[0] ? owner : this.#owner);
    if (ids[0]) return isSameUser(owner, this.#owner) ?? ids.some((id) => namesUser(account, id));
    // Neither has a token. An entry of release 0.3.0, which has no `owner`, waits for one.
    return Boolean(owner && this.#lacksToken);
  }

  async #admit(id: string, input: Operation, acked: Deferred<Ack>): Promise<void> {
    if (this.#emitter.isClosed) throw new HearthError({ code: "closed", message: "client closed" });
    const operation = validateOperation(id, input);
    await this.#restored;
    const known = this.outbox.find(id);
    const isPending = known !== undefined && known.status !== "failed";
    const content = (it: Operation) => JSON.stringify([it.conversation, it.type, it.payload]);
    if (isPending && content(known) !== content(operation)) {
      throw new HearthError({ code: "client_msg_id_reused", message: "another entry has this id" });
    }
    if (!known && this.outbox.entries.length >= this.#capacity) {
      throw new HearthError({ code: "outbox_full", message: "the outbox is full" });
    }
    const first = this.#acks.get(id);
    if (first) first.promise.then(acked.resolve, acked.reject);
    else this.#acks.set(id, acked);
    await (isPending ? Promise.all(this.#writes) : this.#push(id, operation));
  }

  #push(id: string, operation: Operation): Promise<void> {
    const queuedAtMs = Date.now();
    // Using the clock keeps positions increasing even after a run that could not read the store.
    this.#position = Math.max(this.#position + 1, queuedAtMs);
    const position = this.#position;
    const fields = { id, owner: this.#owner, position, queuedAtMs };
    const entry = this.outbox.push({ ...operation, ...fields, status: "queued" });
    const written = this.#withStore((store) => store.put(entry));
    this.#emitter.emit({ type: "outbox", entry });
    return written;
  }

  #settle(entry: OutboxEntry): Promise<void> {
    const { id, ack } = entry;
    const error = entry.status === "failed" ? entry.error : undefined;
    const waiter = this.#acks.get(id);
    this.#acks.delete(id);
    if (ack) waiter?.resolve(ack);
    else waiter?.reject(new HearthError(error ?? { code: "cancelled", message: "discarded" }));
    return this.#withStore((store) => (error ? store.put(entry) : store.delete(id)));
  }

  /**
   * Calls the store. A failure sets `storeFailed` instead of throwing, and later calls try the
   * store again.
   */
  #withStore<Value>(call: (store: Store) => Promise<Value>): Promise<Value | undefined> {
    const result = withTimeout(STORE_TIMEOUT_MS, undefined, () => call(this.#store))
      .catch(() => void this.#emitter.update({ storeFailed: true }))
      .finally(() => this.#writes.delete(result));
    this.#writes.add(result);
    return result;
  }
}
