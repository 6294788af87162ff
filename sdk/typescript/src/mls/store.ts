/** The storage of one device's keys and decrypted messages. */

/**
 * A key-value store with atomic writes and locks. It contains private keys and plaintext, and
 * belongs to one user on one device. Never copy it or restore it from a backup, because the copy
 * would reuse encryption keys.
 */
export interface KeyStore {
  get(key: string): Promise<string | undefined>;
  /** Returns the entries whose key starts with `prefix`, in any order. */
  list(prefix: string): Promise<[key: string, value: string][]>;
  /** Applies all changes or none, and resolves when they are durable. `undefined` deletes a key. */
  write(changes: ReadonlyMap<string, string | undefined>): Promise<void>;
  /** Runs `work` while no other user of the same data, in any tab or process, holds this lock. */
  lock<Value>(name: string, work: () => Promise<Value>): Promise<Value>;
}

/** Collects JSON values for one atomic write. Reads include the values that are not yet written. */
export class Transaction {
  readonly #store: KeyStore;
  #changes = new Map<string, string | undefined>();

  constructor(store: KeyStore) {
    this.#store = store;
  }

  async get<Value>(key: string): Promise<Value | undefined> {
    const text = this.#changes.has(key) ? this.#changes.get(key) : await this.#store.get(key);
    return text === undefined ? undefined : JSON.parse(text);
  }

  /** Returns the values under a prefix, by the rest of their key. */
  async list<Value>(prefix: string): Promise<[string, Value][]> {
    return [...new Map([...(await this.#store.list(prefix)), ...this.#changes])].flatMap(
      ([key, text]): [string, Value][] =>
        text !== undefined && key.startsWith(prefix)
          ? [[key.slice(prefix.length), JSON.parse(text)]]
          : [],
    );
  }

  /** Sets a value. `undefined` deletes the key. */
  set(key: string, value: unknown): void {
    this.#changes.set(key, JSON.stringify(value));
  }

  async commit(): Promise<void> {
    if (this.#changes.size > 0) await this.#store.write(this.#changes);
    this.#changes = new Map();
  }
}
