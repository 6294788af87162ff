/**
 * Discovers the edges of the mesh and orders them by round-trip time. Every edge lists the others.
 */

import { mayReferTo } from "./core/rotation.ts";
import { request } from "./http/transport.ts";
import type { Settings } from "./options.ts";
import type { ConfigResponse } from "./types.gen.ts";
import { withTimeout } from "./waiting.ts";

export const EDGES_MAX = 32;
/** An edge that does not respond within this time is ranked last. */
const RESPONSE_TIMEOUT_MS = 2_000;
/**
 * Number of round trips measured per edge. The shortest is used, since the first also opens the
 * connection.
 */
const RTT_SAMPLES = 3;
/**
 * The client switches to an edge whose round trip is at most half as long, and at least this much
 * shorter.
 */
const GAIN_MIN_MS = 5;

export class Nearest {
  /** The known edges, with the preferred one first. */
  edges: string[];
  readonly #settings: Settings;
  readonly #excluded = new Set<string>();
  #regions = new Map<string, string>();
  #rttsMs = new Map<string, number>();

  constructor(settings: Settings) {
    this.#settings = settings;
    this.edges = settings.edges;
  }

  get isMeasured(): boolean {
    return this.#rttsMs.size > 0;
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
    const [bestMs, currentMs] = [this.#rttsMs.get(first) ?? Infinity, this.#rttsMs.get(edge) ?? 0];
    return bestMs * 2 <= currentMs && bestMs + GAIN_MIN_MS <= currentMs ? first : undefined;
  }

  /**
   * Measures all edges. If none responds, the previous result is kept, because the device may be
   * offline.
   */
  async measure(signal: AbortSignal): Promise<void> {
    const { discovery, edges: seeds } = this.#settings;
    if (discovery === "off") return;
    const visited = new Set<string>();
    const regions = new Map<string, string>();
    const rttsMs = new Map<string, number>();
    const visit = async (edge: string): Promise<unknown> => {
      if (visited.has(edge) || visited.size >= EDGES_MAX) return;
      visited.add(edge);
      const { listed, rttMs } = await this.#probe(edge, signal);
      for (const { url, region } of listed) regions.set(url, region);
      rttsMs.set(edge, rttMs);
      return Promise.allSettled(listed.map(({ url }) => visit(url)));
    };
    await Promise.allSettled(this.edges.map(visit));
    if (rttsMs.size === 0) return;
    const responsive = [...rttsMs].sort(([, a], [, b]) => a - b).map(([edge]) => edge);
    const pinned = discovery === "fallback" ? seeds : [];
    this.edges = [...new Set([...pinned, ...responsive, ...seeds, ...regions.keys()])];
    this.#regions = regions;
    this.#rttsMs = rttsMs;
  }

  async #probe(edge: string, outer: AbortSignal) {
    const { now, fetch } = this.#settings;
    let listed: ConfigResponse["edges"] = [];
    let rttMs = Infinity;
    for (let sample = 0; sample < RTT_SAMPLES; sample++) {
      const startedAt = now();
      const config = await withTimeout(RESPONSE_TIMEOUT_MS, outer, (signal) =>
        request<ConfigResponse>(fetch, { url: `${edge}/v1/config`, signal }),
      );
      listed = config.edges.filter(({ url }) => mayReferTo(edge, url)).slice(0, EDGES_MAX);
      rttMs = Math.min(rttMs, now() - startedAt);
    }
    return { listed, rttMs };
  }
}
