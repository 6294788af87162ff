/** Runs the core's background jobs, a few at a time, and repeats those that fail transiently. */

import type { HearthError } from "../index.ts";
import { isTransient } from "./errors.ts";

const RUNNING_MAX = 4;
const RETRY_MIN_MS = 1_000;
const RETRY_MAX_MS = 60_000;

/** The name of a job, or an object that maps its name to its conversation. */
export type Job = string | Record<string, string>;

export interface Worker {
  run(job: Job): Promise<void>;
  onError(error: HearthError, conversation?: string): void;
}

/** Each collection has a job at most once, as JSON. There are a few jobs for each conversation. */
export class Jobs {
  readonly #delayed = new Map<string, { atMs: number; timer: ReturnType<typeof setTimeout> }>();
  readonly #due = new Set<string>();
  readonly #running = new Set<string>();
  readonly #failures = new Map<string, number>();
  readonly #worker: Worker;
  readonly #signal: AbortSignal;

  constructor(worker: Worker, signal: AbortSignal) {
    this.#worker = worker;
    this.#signal = signal;
    signal.addEventListener("abort", () => {
      for (const { timer } of this.#delayed.values()) clearTimeout(timer);
      this.#due.clear();
    });
  }

  /** If an equal job is already waiting, only the earlier one runs. */
  schedule(job: Job, delayMs: number): void {
    const [key, atMs] = [JSON.stringify(job), performance.now() + delayMs];
    const other = this.#delayed.get(key);
    if (this.#signal.aborted || this.#due.has(key) || (other && other.atMs <= atMs)) return;
    clearTimeout(other?.timer);
    const onDue = () => {
      this.#delayed.delete(key);
      this.#due.add(key);
      this.#startDue();
    };
    this.#delayed.set(key, { atMs, timer: setTimeout(onDue, delayMs) });
  }

  #startDue(): void {
    for (const key of this.#due) {
      if (this.#running.size >= RUNNING_MAX) return;
      if (!this.#running.has(key)) void this.#run(key);
    }
  }

  async #run(key: string): Promise<void> {
    const job: Job = JSON.parse(key);
    const failures = this.#failures.get(key) ?? 0;
    this.#failures.delete(key);
    this.#due.delete(key);
    this.#running.add(key);
    const error = await this.#worker.run(job).catch((error: HearthError) => error);
    this.#running.delete(key);
    this.#startDue();
    if (!error || this.#signal.aborted) return;
    if (isTransient(error)) {
      const backoffMs = Math.min(RETRY_MIN_MS * 2 ** failures, RETRY_MAX_MS);
      this.#failures.set(key, failures + 1);
      this.schedule(job, Math.max(backoffMs, error.retryAfterMs ?? 0));
    }
    this.#worker.onError(error, typeof job === "string" ? undefined : Object.values(job)[0]);
  }
}
