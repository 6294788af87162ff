/** Stores keys in a browser's IndexedDB. Web Locks make it safe to use from several tabs. */

import type { KeyStore } from "../store.ts";

const TABLE = "values";

export class IndexedDbKeyStore implements KeyStore {
  readonly #name: string;
  #database: Promise<IDBDatabase> | undefined;
  #isDeleted = false;

  /** `account` must be unique per user and tenant. The database is named `hearth-keys:ACCOUNT`. */
  constructor(account: string) {
    this.#name = `hearth-keys:${account}`;
  }

  async get(key: string): Promise<string | undefined> {
    return (await this.#transact("readonly", (table) => table.get(key))).result;
  }

  async keys(prefix: string): Promise<string[]> {
    const range = IDBKeyRange.bound(prefix, `${prefix}\uffff`);
    const { result } = await this.#transact("readonly", (table) => table.getAllKeys(range));
    return result.map(String);
  }

  write(changes: ReadonlyMap<string, string | undefined>): Promise<void> {
    return this.#transact("readwrite", (table) => {
      for (const [key, value] of changes) {
        if (value === undefined) table.delete(key);
        else table.put(value, key);
      }
    });
  }

  async lock<Value>(name: string, work: () => Promise<Value>): Promise<Value> {
    return await navigator.locks.request(`${this.#name}/${name}`, work);
  }

  async #transact<Requests>(
    mode: IDBTransactionMode,
    makeRequests: (table: IDBObjectStore) => Requests,
  ): Promise<Requests> {
    const begin = async () => {
      this.#database ??= this.#open();
      return (await this.#database).transaction(TABLE, mode, { durability: "strict" });
    };
    const transaction = await begin().catch((error) => {
      // A browser closes connections by itself, for example while a tab is in the background.
      if (this.#isDeleted) throw error;
      this.#database = undefined;
      return begin();
    });
    const requests = makeRequests(transaction.objectStore(TABLE));
    transaction.commit();
    return new Promise((resolve, reject) => {
      transaction.oncomplete = () => resolve(requests);
      transaction.onabort = () => reject(transaction.error);
    });
  }

  #open(): Promise<IDBDatabase> {
    const request = indexedDB.open(this.#name, 1);
    request.onupgradeneeded = () => request.result.createObjectStore(TABLE);
    return new Promise((resolve, reject) => {
      request.onerror = () => {
        this.#database = undefined;
        reject(request.error);
      };
      request.onsuccess = () => {
        // The database is not reopened after it was deleted, so that work in progress cannot write
        // keys or plaintext after a sign-out.
        request.result.onversionchange = () => {
          this.#isDeleted = true;
          request.result.close();
        };
        resolve(request.result);
      };
    });
  }
}
