// A key-value store in IndexedDB. It never throws: a failed read returns nothing, and a failed
// write sets `storageFailed`. In an embedded page it is always empty.

import type { InboxEntry } from "@hearth/client";
import type { KeyValueStore } from "@hearth/client/state";
import { isEmbedded } from "../embed/host.ts";
import { storageFailed } from "./local.ts";

const STORE = "values";

export class Database {
  private opened?: Promise<IDBDatabase>;
  private isDiscarded = false;

  constructor(name: string) {
    if (!isEmbedded) this.open(name);
  }

  private open(name: string): void {
    this.opened = new Promise((resolve, reject) => {
      const request = indexedDB.open(name);
      request.onupgradeneeded = () => request.result.createObjectStore(STORE);
      request.onerror = () => reject(request.error);
      request.onsuccess = () => {
        request.result.onversionchange = () => request.result.close();
        request.result.onclose = () => this.open(name);
        resolve(request.result);
      };
    });
  }

  read<T>(key: string): Promise<T | undefined> {
    return this.run("readonly", (store) => store.get(key));
  }

  async write(key: string, value: unknown): Promise<void> {
    if (!this.isDiscarded) await this.run("readwrite", (store) => store.put(value, key));
  }

  delete(key: string): Promise<void> {
    return this.run("readwrite", (store) => store.delete(key));
  }

  /** Keeps the keys and values that the service worker reads, whose inbox is a `Map`. */
  asKeyValueStore(): KeyValueStore {
    const nameOf = (key: string) => key.slice(key.lastIndexOf("/") + 1);
    return {
      getItem: async (key) => {
        const value = await this.read(nameOf(key));
        return JSON.stringify(value instanceof Map ? [...value.values()] : value);
      },
      setItem: (key, text) => {
        const value = JSON.parse(text);
        const byId = (rows: InboxEntry[]) => new Map(rows.map((it) => [it.conversation_id, it]));
        return this.write(nameOf(key), nameOf(key) === "inbox" ? byId(value) : value);
      },
      removeItem: (key) => this.delete(nameOf(key)),
    };
  }

  /** Removes all values, and ignores later writes. */
  discard(): Promise<void> {
    this.isDiscarded = true;
    return this.run("readwrite", (store) => store.clear());
  }

  private async run<T>(
    mode: IDBTransactionMode,
    makeRequest: (store: IDBObjectStore) => IDBRequest<T>,
  ) {
    if (!this.opened) return undefined;
    try {
      const transaction = (await this.opened).transaction(STORE, mode);
      const request = makeRequest(transaction.objectStore(STORE));
      // Commit explicitly. If this tab froze before the automatic commit, it would block all other
      // tabs.
      transaction.commit();
      await new Promise((resolve, reject) => {
        transaction.oncomplete = resolve;
        transaction.onabort = reject;
      });
      return request.result;
    } catch {
      storageFailed.value = true;
      return undefined;
    }
  }
}
