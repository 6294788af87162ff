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
