/**
 * Discovers the edges of the mesh and orders them by round-trip time. Every edge lists the others.
 */

import { mayName } from "./core/rotation.ts";
import { request } from "./http/transport.ts";
import type { Settings } from "./options.ts";
import type { ConfigResponse } from "./types.gen.ts";
import { within } from "./waiting.ts";

export const EDGES_MAX = 32;
/** An edge that does not respond within this time is ranked last. */
const ANSWER_TIMEOUT_MS = 2_000;
/**
 * Number of round trips measured per edge. The shortest is used, since the first also opens the
 * connection.
 */
const TRIPS = 3;
/**
 * The client switches to an edge whose round trip is at most half as long, and at least this much
 * shorter.
 */
const CLEARLY_MS = 5;

export class Nearest {
  /** The known edges, with the preferred one first. */
  edges: string[];
  readonly #settings: Settings;
  readonly #excluded = new Set<string>();
  #regions = new Map<string, string>();
  #tripsMs = new Map<string, number>();

  constructor(settings: Settings) {
    this.#settings = settings;
    this.edges = settings.edges;
  }

  get isMeasured(): boolean {
    return this.#tripsMs.size > 0;
  }

  regionOf(edge: string): string | undefined {
    return this.#regions.get(edge);
  }

  /** Excludes an edge that may not serve the user's zone, so that no session is moved to it. */
  exclude(edge: string): void {
    this.#excluded.add(edge);
  }

  /** Returns the preferred edge if it is significantly nearer than the given one. */
  nearerThan(edge: string): string | undefined {
    const first = this.edges.find((url) => !this.#excluded.has(url)) ?? edge;
    const [near, here] = [this.#tripsMs.get(first) ?? Infinity, this.#tripsMs.get(edge) ?? 0];
    return near * 2 <= here && near + CLEARLY_MS <= here ? first : undefined;
  }

  /**
   * Measures all edges. If none responds, the previous result is kept, because the device may be
   * offline.
   */
  async measure(signal: AbortSignal): Promise<void> {
    const { discovery, edges: seeds } = this.#settings;
    if (discovery === "off") return;
    const asked = new Set<string>();
    const regions = new Map<string, string>();
    const tripsMs = new Map<string, number>();
    const visit = async (edge: string): Promise<unknown> => {
      if (asked.has(edge) || asked.size >= EDGES_MAX) return;
      asked.add(edge);
      const { named, tripMs } = await this.#ask(edge, signal);
      for (const { url, region } of named) regions.set(url, region);
      tripsMs.set(edge, tripMs);
      return Promise.allSettled(named.map(({ url }) => visit(url)));
    };
    await Promise.allSettled(this.edges.map(visit));
    if (tripsMs.size === 0) return;
    const answered = [...tripsMs].sort(([, a], [, b]) => a - b).map(([edge]) => edge);
    const pinned = discovery === "fallback" ? seeds : [];
    this.edges = [...new Set([...pinned, ...answered, ...seeds, ...regions.keys()])];
    this.#regions = regions;
    this.#tripsMs = tripsMs;
  }

  async #ask(edge: string, outer: AbortSignal) {
    const { now, fetch } = this.#settings;
    let named: ConfigResponse["edges"] = [];
    let tripMs = Infinity;
    for (let trip = 0; trip < TRIPS; trip++) {
      const startedAt = now();
      const config = await within(ANSWER_TIMEOUT_MS, outer, (signal) =>
        request<ConfigResponse>(fetch, { url: `${edge}/v1/config`, signal }),
      );
      named = config.edges.filter(({ url }) => mayName(edge, url)).slice(0, EDGES_MAX);
      tripMs = Math.min(tripMs, now() - startedAt);
    }
    return { named, tripMs };
  }
}
