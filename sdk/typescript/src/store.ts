import type { OutboxEntry } from "./core/outbox.ts";

/** Keeps the outbox between runs. Calls must take effect in the order in which they are made. */
export interface Store {
  /** All entries, in any order. */
  load(): Promise<OutboxEntry[]>;
  /** Adds the entry or replaces the one with its `id`. Resolves when that is durable. */
  put(entry: OutboxEntry): Promise<void>;
  delete(id: string): Promise<void>;
}
