/** The offline cache. It never throws, because everything in it can be read from the server again. */

/** `localStorage` and React Native's `AsyncStorage` fit. Calls must take effect in order. */
export interface KeyValueStore {
  getItem(key: string): string | null | undefined | Promise<string | null | undefined>;
  setItem(key: string, value: string): unknown;
  removeItem(key: string): unknown;
}

export class Cache {
  /** Ignores later writes. */
  isClosed = false;
  readonly #store: KeyValueStore | undefined;
  readonly #prefix: string;

  constructor(store: KeyValueStore | undefined, user: string) {
    this.#store = store;
    this.#prefix = `hearth/${encodeURIComponent(user)}/`;
  }

  async read<T>(name: string): Promise<T | undefined> {
    try {
      return JSON.parse((await this.#store?.getItem(this.#prefix + name)) ?? "null") ?? undefined;
    } catch {
      return undefined;
    }
  }

  async write(name: string, value: unknown): Promise<void> {
    try {
      if (!this.isClosed) await this.#store?.setItem(this.#prefix + name, JSON.stringify(value));
    } catch {
      // The previous value may contain a message that has been deleted since.
      await this.delete(name);
    }
  }

  async delete(name: string): Promise<void> {
    try {
      await this.#store?.removeItem(this.#prefix + name);
    } catch {
      // Nothing else can remove it.
    }
  }
}
