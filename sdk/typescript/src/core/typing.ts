/** Which starts and stops of typing are news to the edge. Pure. */

/** The edge passes on no more. */
const INTERVAL_MS = 2_000;

export class Typing {
  /** At most one for each conversation of the user. */
  readonly #startedAt = new Map<string, number>();

  /** A signal that is news counts as sent. */
  isNews(conversation: string, active: boolean, now: number): boolean {
    if (!active) return this.#startedAt.delete(conversation);
    if (now < (this.#startedAt.get(conversation) ?? -Infinity) + INTERVAL_MS) return false;
    this.#startedAt.set(conversation, now);
    return true;
  }
}
