/** A list that the server returns in pages, each with the cursor of the next. */

import { type Signal, signal } from "@preact/signals-core";

export type ReadPage<T> = (cursor?: string) => Promise<{ items: T[]; next?: string | null }>;

/** A page can be empty although more follow. One load skips at most this many of them. */
const EMPTY_PAGES_MAX = 5;

interface State<T> {
  /** Undefined until the first page has arrived. */
  items?: T[];
  next?: string;
  error?: unknown;
}

export class Pages<T> {
  readonly state: Signal<State<T>> = signal({});
  isLoading = false;
  private pageCount = 1;
  private requestId = 0;

  constructor(
    private readonly read: ReadPage<T>,
    private readonly keyOf: (item: T) => string,
    /** Makes a load continue beyond the requested pages. Receives the items so far, by key. */
    private readonly needsMore?: (loaded: Map<string, T>) => boolean,
  ) {}

  /** Reads the loaded pages again. The old items remain until that has succeeded. */
  reload(): Promise<void> {
    return this.load({}, this.pageCount);
  }

  extend(): Promise<void> {
    this.pageCount++;
    // This cancels a running load, whose changes must not be lost.
    return this.isLoading ? this.reload() : this.load(this.state.peek(), 1);
  }

  private async load({ items = [], next }: State<T>, pageCount: number): Promise<void> {
    const requestId = ++this.requestId;
    // An item can move to another page between two requests.
    const byKey = new Map(items.map((item) => [this.keyOf(item), item]));
    let remaining = pageCount;
    let skipped = 0;
    const isShort = () => remaining > 0 && skipped < EMPTY_PAGES_MAX;
    this.isLoading = true;
    try {
      do {
        const page = await this.read(next);
        if (requestId !== this.requestId) return;
        for (const item of page.items) byKey.set(this.keyOf(item), item);
        next = page.next ?? undefined;
        if (page.items.length > 0) remaining--;
        else skipped++;
      } while (next && (isShort() || this.needsMore?.(byKey)));
      this.state.value = { items: [...byKey.values()], next };
    } catch (error) {
      if (requestId === this.requestId) this.state.value = { ...this.state.value, error };
    } finally {
      if (requestId === this.requestId) this.isLoading = false;
    }
  }
}
