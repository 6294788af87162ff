import type { OutboxEntry } from "./core/outbox.ts";

/** Persists the outbox between runs. Calls must take effect in the order in which they are made. */
export interface Store {
  /**
   * Contains the user's id if the store is theirs alone. An entry whose owner is unknown is shown
   * and sent only from such a store.
   */
  readonly account?: string;
  /** Returns all entries, in any order. */
  load(): Promise<OutboxEntry[]>;
  /** Adds the entry, or replaces the one with the same `id`. Resolves when the write is durable. */
  put(entry: OutboxEntry): Promise<void>;
  delete(id: string): Promise<void>;
}
