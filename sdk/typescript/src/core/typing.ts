/** Decides which typing signals need to be sent to the edge. No I/O. */

/** The edge forwards at most one start signal in this interval. */
const INTERVAL_MS = 2_000;

export class Typing {
  /** At most one entry per conversation of the user. */
  readonly #startedAt = new Map<string, number>();

  /** Returns whether the signal should be sent, and if so marks it as sent. */
  shouldSend(conversation: string, active: boolean, now: number): boolean {
    if (!active) return this.#startedAt.delete(conversation);
    if (now < (this.#startedAt.get(conversation) ?? -Infinity) + INTERVAL_MS) return false;
    this.#startedAt.set(conversation, now);
    return true;
  }
}
