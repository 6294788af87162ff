/** The outbox in a browser's IndexedDB: it survives a reload, a crash and a loss of power. */

import type { OutboxEntry } from "../core/outbox.ts";
import type { Store } from "../store.ts";

const TABLE = "outbox";

export class IndexedDbStore implements Store {
  readonly #name: string;
  #database: Promise<IDBDatabase> | undefined;

  /** `account` must differ between users and tenants: a client sends whatever its store holds. */
  constructor(account: string) {
    this.#name = `hearth-outbox:${account}`;
  }

  load(): Promise<OutboxEntry[]> {
    return this.#transact("readonly", (table) => table.getAll());
  }

  async put(entry: OutboxEntry): Promise<void> {
    await this.#transact("readwrite", (table) => table.put(entry));
  }

  delete(id: string): Promise<void> {
    return this.#transact("readwrite", (table) => table.delete(id));
  }

  /** Forgets every entry, as when the user signs out. */
  clear(): Promise<void> {
    return this.#transact("readwrite", (table) => table.clear());
  }

  async #transact<Value>(
    mode: IDBTransactionMode,
    ask: (table: IDBObjectStore) => IDBRequest<Value>,
  ): Promise<Value> {
    this.#database ??= this.#open();
    const transaction = (await this.#database).transaction(TABLE, mode, { durability: "strict" });
    const request = ask(transaction.objectStore(TABLE));
    // Otherwise this tab ends the transaction later. If it freezes first, all other tabs wait.
    transaction.commit();
    return new Promise((resolve, reject) => {
      transaction.oncomplete = () => resolve(request.result);
      transaction.onabort = () => reject(transaction.error);
    });
  }

  #open(): Promise<IDBDatabase> {
    const request = indexedDB.open(this.#name, 1);
    request.onupgradeneeded = () => request.result.createObjectStore(TABLE, { keyPath: "id" });
    return new Promise((resolve, reject) => {
      request.onerror = () => {
        this.#database = undefined;
        reject(request.error);
      };
      request.onsuccess = () => {
        const database = request.result;
        // The browser evicts the database, or a tab deletes it. The next call opens it again.
        database.onclose = database.onversionchange = () => {
          database.close();
          this.#database = undefined;
        };
        resolve(database);
      };
    });
  }
}
