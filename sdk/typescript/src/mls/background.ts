/** Runs named background jobs after a delay, one run at a time for each name, and retries them. */

import { hasCode, isRejection } from "./context.ts";

const RETRY_MIN_MS = 5_000;
const RETRY_MAX_MS = 60_000;

interface Job {
  /** Absent while the job runs. */
  timer?: ReturnType<typeof setTimeout>;
  /** The delay of a run that was requested during the current one. */
  againMs?: number;
}

export class Background {
  readonly #jobs = new Map<string, Job>();
  readonly #signal: AbortSignal;

  constructor(signal: AbortSignal) {
    this.#signal = signal;
    signal.addEventListener("abort", () => {
      for (const { timer } of this.#jobs.values()) clearTimeout(timer);
    });
  }

  isWaiting(name: string): boolean {
    return this.#jobs.get(name)?.timer !== undefined;
  }

  /** Does nothing if a job with this name is already waiting. */
  schedule(
    name: string,
    delayMs: number,
    work: () => Promise<void>,
    onError: (error: unknown) => void,
  ): void {
    if (this.#signal.aborted || this.isWaiting(name)) return;
    const running = this.#jobs.get(name);
    if (running) {
      running.againMs = delayMs;
      return;
    }
    const run = async () => {
      const job: Job = {};
      this.#jobs.set(name, job);
      try {
        await work();
      } catch (error) {
        const retryMs = Math.min(RETRY_MIN_MS + 2 * delayMs, RETRY_MAX_MS);
        job.againMs = isRejection(error) ? undefined : retryMs;
        if (!this.#signal.aborted && !hasCode(error, "not_a_member", "not_found")) onError(error);
      } finally {
        this.#jobs.delete(name);
      }
      if (job.againMs !== undefined) this.schedule(name, job.againMs, work, onError);
    };
    this.#jobs.set(name, { timer: setTimeout(run, delayMs) });
  }
}
