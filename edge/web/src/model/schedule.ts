/** Runs `work` once, `delayMs` after the first of any number of calls. */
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

/** For reads that nobody waits for. The next connection repeats them. */
export function inBackground(work: Promise<unknown>): void {
  work.catch((error) => console.debug("a read failed", error));
}
