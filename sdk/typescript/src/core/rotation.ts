/** Which edge is next, and when. Pure: randomness is passed in. */

import type { Bounds } from "../options.ts";

const SUGGESTED_MAX = 8;

type Backoff = Pick<Bounds, "backoffMinMs" | "backoffMaxMs">;

/** An edge with TLS may name only edges with TLS: the token would travel in the clear. */
export function mayName(edge: string, other: string): boolean {
  return !edge.startsWith("https:") || other.startsWith("https:");
}

/** Suggested edges come first, then the program's own, then those just left. */
export class Rotation {
  readonly #backoff: Backoff;
  readonly #avoided = new Set<string>();
  #suggested: string[] = [];
  #failedRounds = 0;

  constructor(backoff: Backoff) {
    this.#backoff = backoff;
  }

  /** This edge comes last in the next round. The alternatives that it named come next. */
  avoid(edge: string, alternatives: string[] = []): void {
    this.#avoided.add(edge);
    const named = alternatives.filter((url) => mayName(edge, url));
    const others = [...this.#suggested, ...named].filter((url) => url !== edge);
    this.#suggested = [...new Set(others)].slice(0, SUGGESTED_MAX);
  }

  /** Yields each edge once, so two edges that suggest each other cause no busy loop. */
  *round(edges: string[]): Generator<string> {
    const rank = (edge: string) => Number(this.#avoided.has(edge));
    const own = [...edges].sort((a, b) => rank(a) - rank(b));
    const tried = new Set<string>();
    this.#avoided.clear();
    for (;;) {
      const edge = this.#suggested.shift() ?? own.shift();
      if (edge === undefined) return;
      if (!tried.has(edge)) yield edge;
      tried.add(edge);
    }
  }

  /** The pause after a failed round. Full jitter spreads the clients that lost the same edge. */
  failed(random: number): number {
    const { backoffMinMs, backoffMaxMs } = this.#backoff;
    return random * Math.min(backoffMinMs * 2 ** this.#failedRounds++, backoffMaxMs);
  }

  /** A session lived long enough to count as a success. */
  settled(): void {
    this.#failedRounds = 0;
  }
}
