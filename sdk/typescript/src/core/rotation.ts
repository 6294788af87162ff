/** Chooses the next edge to try, and the delay before it. No I/O: randomness is passed in. */

import type { Bounds } from "../options.ts";

const SUGGESTED_MAX = 8;

type Backoff = Pick<Bounds, "backoffMinMs" | "backoffMaxMs">;

/**
 * Returns whether `edge` may refer the client to `other`. An edge with TLS may refer only to edges
 * with TLS, so that the token is never sent in plain text.
 */
export function mayReferTo(edge: string, other: string): boolean {
  return !edge.startsWith("https:") || other.startsWith("https:");
}

/** Tries suggested edges first, then the application's own, and recently avoided edges last. */
export class Rotation {
  readonly #backoff: Backoff;
  readonly #avoided = new Set<string>();
  #suggested: string[] = [];
  #failedRounds = 0;

  constructor(backoff: Backoff) {
    this.#backoff = backoff;
  }

  /**
   * Moves this edge to the end of the next round, and queues the alternatives that it suggested.
   */
  avoid(edge: string, alternatives: string[] = []): void {
    this.#avoided.add(edge);
    const allowed = alternatives.filter((url) => mayReferTo(edge, url));
    const others = [...this.#suggested, ...allowed].filter((url) => url !== edge);
    this.#suggested = [...new Set(others)].slice(0, SUGGESTED_MAX);
  }

  /** Yields each edge once, so two edges that suggest each other cause no busy loop. */
  *round(edges: string[]): Generator<string> {
    const rank = (edge: string) => Number(this.#avoided.has(edge));
    const configured = [...edges].sort((a, b) => rank(a) - rank(b));
    const tried = new Set<string>();
    this.#avoided.clear();
    for (;;) {
      const edge = this.#suggested.shift() ?? configured.shift();
      if (edge === undefined) return;
      if (!tried.has(edge)) yield edge;
      tried.add(edge);
    }
  }

  /**
   * Returns the delay after a failed round. Full jitter spreads out the clients that lost the same
   * edge.
   */
  nextBackoff(random: number): number {
    const { backoffMinMs, backoffMaxMs } = this.#backoff;
    return random * Math.min(backoffMinMs * 2 ** this.#failedRounds++, backoffMaxMs);
  }

  /** Resets the backoff after a session has lasted long enough to count as a success. */
  resetBackoff(): void {
    this.#failedRounds = 0;
  }
}
