/** The storage of one device's keys and decrypted messages. */

/**
 * A key-value store with atomic writes and locks. It contains private keys and plaintext, and
 * belongs to one user on one device. Never copy it or restore it from a backup, because the copy
 * would reuse encryption keys.
 */
export interface KeyStore {
  get(key: string): Promise<string | undefined>;
  /** Returns the keys that start with `prefix`, in any order. */
  keys(prefix: string): Promise<string[]>;
  /** Applies all changes or none, and resolves when they are durable. `undefined` deletes a key. */
  write(changes: ReadonlyMap<string, string | undefined>): Promise<void>;
  /** Runs `work` while no other user of the same data, in any tab or process, holds this lock. */
  lock<Value>(name: string, work: () => Promise<Value>): Promise<Value>;
}
