import { effect } from "@preact/signals";

/** Returns a function that runs `work` once, `delayMs` after the first of any number of calls. */
export function coalesce(delayMs: number, work: () => unknown): () => void {
  let waiting = false;
  return () => {
    if (waiting) return;
    waiting = true;
    setTimeout(() => {
      waiting = false;
      work();
    }, delayMs);
  };
}

/**
 * Logs and ignores the failure of a background read. The read is repeated on the next connection.
 */
export function inBackground(work: Promise<unknown>): void {
  work.catch((error) => console.debug("a read failed", error));
}

/** Waits for a condition on signals. Returns false after the timeout. */
export async function becomesTrue(condition: () => boolean, timeoutMs: number): Promise<boolean> {
  const { promise, resolve } = Promise.withResolvers<boolean>();
  const timer = setTimeout(() => resolve(false), timeoutMs);
  const stop = effect(() => {
    if (condition()) resolve(true);
  });
  const isMet = await promise;
  clearTimeout(timer);
  stop();
  return isMet;
}
