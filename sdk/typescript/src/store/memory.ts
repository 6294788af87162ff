import type { OutboxEntry } from "../core/outbox.ts";
import type { Store } from "../store.ts";

/** Keeps the outbox for the lifetime of this object. It may be passed on to a later client. */
export class MemoryStore implements Store {
  readonly #entries = new Map<string, OutboxEntry>();

  async load(): Promise<OutboxEntry[]> {
    return [...this.#entries.values()];
  }

  async put(entry: OutboxEntry): Promise<void> {
    this.#entries.set(entry.id, entry);
  }

  async delete(id: string): Promise<void> {
    this.#entries.delete(id);
  }
}
