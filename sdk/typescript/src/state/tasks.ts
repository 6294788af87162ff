/** Timers and background reads, which end when their `Chat` is closed. */

export class Tasks {
  readonly #timers = new Set<ReturnType<typeof setTimeout>>();
  readonly #onError: ((error: unknown) => void) | undefined;
  #isClosed = false;

  constructor(onError?: (error: unknown) => void) {
    this.#onError = onError;
  }

  /** Reports the failure of a read. It is repeated on the next connection. */
  run(work: Promise<unknown>): void {
    work.catch((error) => this.#isClosed || this.#onError?.(error));
  }

  after(delayMs: number, work: () => unknown): void {
    if (this.#isClosed) return;
    const timer = setTimeout(() => {
      this.#timers.delete(timer);
      this.run(Promise.resolve(work()));
    }, delayMs);
    this.#timers.add(timer);
  }

  /** Returns a function that runs `work` once, `delayMs` after the first of any number of calls. */
  coalesce(delayMs: number, work: () => unknown): () => void {
    let isWaiting = false;
    return () => {
      if (isWaiting) return;
      isWaiting = true;
      this.after(delayMs, () => {
        isWaiting = false;
        return work();
      });
    };
  }

  close(): void {
    this.#isClosed = true;
    for (const timer of this.#timers) clearTimeout(timer);
  }
}
