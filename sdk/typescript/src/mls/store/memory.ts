import type { KeyStore } from "../store.ts";

/**
 * Keeps keys for the lifetime of this object. A device that starts with an empty store joins its
 * conversations again, and cannot read their earlier messages.
 */
export class MemoryKeyStore implements KeyStore {
  readonly #values = new Map<string, string>();
  readonly #locks = new Map<string, Promise<unknown>>();

  async get(key: string): Promise<string | undefined> {
    return this.#values.get(key);
  }

  async keys(prefix: string): Promise<string[]> {
    return [...this.#values.keys()].filter((key) => key.startsWith(prefix));
  }

  async write(changes: ReadonlyMap<string, string | undefined>): Promise<void> {
    for (const [key, value] of changes) {
      if (value === undefined) this.#values.delete(key);
      else this.#values.set(key, value);
    }
  }

  lock<Value>(name: string, work: () => Promise<Value>): Promise<Value> {
    const result = (this.#locks.get(name) ?? Promise.resolve()).then(work, work);
    this.#locks.set(name, result);
    return result;
  }
}
