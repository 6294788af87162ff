/**
 * Discovers edges through `GET /v1/config`, and measures the round-trip time to each while a session
 * runs. The policy is specified in docs/reference/edge-selection.md, and the Rust SDK implements it
 * too.
 */

import { mayReferTo } from "./core/rotation.ts";
import { request } from "./http/transport.ts";
import type { Settings } from "./options.ts";
import type { ConfigResponse } from "./types.gen.ts";
import { type Deferred, deferred, withTimeout } from "./waiting.ts";

export const EDGES_MAX = 32;
/** All edges are measured again after this time. */
export const MEASURE_INTERVAL_MS = 10 * 60_000;
/**
 * The interval at which a nearer edge that is unavailable is checked, and the minimum interval
 * between measurements of all edges.
 */
const RECHECK_INTERVAL_MS = 10_000;
/** An edge that does not respond within this time counts as down. */
const PROBE_TIMEOUT_MS = 2_000;
/** Number of requests per probe. The fastest counts, since the first also opens the connection. */
const RTT_SAMPLES = 3;
/** A move must shorten the round trip by this much, and by a quarter. */
const GAIN_MIN_MS = 20;
const HOLD_MIN_MS = 1_000;
const HOLD_MAX_MS = 5 * 60_000;
/** An edge that acknowledged nothing may respond to probes all the same. */
const HOLD_AFTER_STALL_MS = 60_000;

interface Edge {
  url: string;
  region?: string;
  /** The last measured round-trip time, or infinity. It is kept while the edge is down. */
  rttMs: number;
  isDown: boolean;
  /** Whether the edge may not serve the user's zone. */
  isExcluded?: boolean;
}

export class Nearest {
  readonly #settings: Settings;
  readonly #known = new Map<string, Edge>();
  /** The edge of the current or last session. */
  #current: Edge | undefined;
  #measuredAt = -Infinity;
  #isOutdated = false;
  /** The time for which a new session stays at its edge. */
  #holdMs = HOLD_MIN_MS;
  #raisedAt = 0;
  #networkChange: Deferred<boolean> | undefined;

  constructor(settings: Settings) {
    this.#settings = settings;
    for (const url of settings.edges) this.#add(url);
  }

  /** The edges in the order in which to try them. */
  get edges(): string[] {
    const { discovery = "nearest", edges: seeds } = this.#settings;
    if (discovery === "off") return seeds;
    const first = discovery === "fallback" ? seeds : this.#current ? [this.#current.url] : [];
    return [...new Set([...first, ...this.#ranked().map(({ url }) => url), ...seeds])];
  }

  regionOf(edge: string): string | undefined {
    return this.#known.get(edge)?.region;
  }

  exclude(edge: string): void {
    this.#add(edge).isExcluded = true;
  }

  /** Records the start of a session. Unless it is a move, the network may have changed. */
  onSession(edge: string, isMove: boolean): void {
    this.#current = this.#add(edge);
    this.#isOutdated ||= !isMove;
    if (this.#settings.now() >= this.#raisedAt + MEASURE_INTERVAL_MS) this.#holdMs = HOLD_MIN_MS;
    if (isMove) this.#raiseHold(Math.min(this.#holdMs * 2, HOLD_MAX_MS));
  }

  onStall(): void {
    this.#raiseHold(HOLD_AFTER_STALL_MS);
  }

  onNetworkChange(): void {
    this.#isOutdated = true;
    this.#networkChange?.resolve(true);
  }

  /** Measures until the session ends. After each measurement, yields the edge to move to, if any. */
  async *watch(signal: AbortSignal): AsyncGenerator<string | undefined> {
    const { discovery, edges: seeds, random } = this.#settings;
    if (discovery === "off") return;
    // A failover needs the other edges, so the first measurement does not wait.
    if (this.#measuredAt === -Infinity) await this.#measure(signal);
    const best = () => this.#nearer().find(({ isDown }) => !isDown)?.url;
    let delayMs = this.#holdMs;
    for (;;) {
      const change = deferred<boolean>();
      this.#networkChange = change;
      // The jitter spreads out the clients that lost the same edge.
      const pause = withTimeout(delayMs * (1 + random() / 2), signal, () => change.promise);
      if (await pause.catch(() => false)) delayMs = HOLD_MIN_MS;
      // A move does not wait for edges that hang.
      if (!best()) await this.#measure(signal);
      // Both sides are measured again, because the results may be old or disturbed.
      await this.#probeAll(this.#nearer(), signal);
      if (best() && this.#current) await this.#probeAll([this.#current], signal);
      if (signal.aborted) return;
      const target = best();
      yield target;
      const [first] = this.#ranked().filter(({ url }) => url === seeds[0]);
      const isWaiting = this.#nearer().length > 0 || first?.rttMs === Infinity;
      delayMs = Math.min(delayMs * 2, isWaiting ? RECHECK_INTERVAL_MS : MEASURE_INTERVAL_MS);
      // The session is still running, so the target has refused.
      if (target) delayMs = RECHECK_INTERVAL_MS;
    }
  }

  #raiseHold(ms: number): void {
    this.#holdMs = Math.max(this.#holdMs, ms);
    this.#raisedAt = this.#settings.now();
  }

  #add(url: string): Edge {
    const edge = this.#known.get(url) ?? { url, rttMs: Infinity, isDown: false };
    if (this.#known.size < EDGES_MAX) this.#known.set(url, edge);
    return edge;
  }

  #ranked(): Edge[] {
    const edges = [...this.#known.values()].filter(({ isExcluded }) => !isExcluded);
    return edges.sort((a, b) => Number(a.isDown) - Number(b.isDown) || a.rttMs - b.rttMs);
  }

  /** Returns the edges that were clearly nearer than the current one when they last responded. */
  #nearer(): Edge[] {
    const { discovery, edges: seeds } = this.#settings;
    const currentMs = this.#current?.rttMs ?? Infinity;
    if (currentMs === Infinity) return [];
    const limitMs = currentMs - Math.max(GAIN_MIN_MS, currentMs / 4);
    return this.#ranked().filter(
      ({ url, rttMs }) => rttMs <= limitMs && (discovery !== "fallback" || url === seeds[0]),
    );
  }

  /** Probes all edges if the results are old, or else the unmeasured ones, and then any new ones. */
  async #measure(signal: AbortSignal): Promise<void> {
    if (signal.aborted) return;
    const { now, edges: seeds } = this.#settings;
    const unmeasured = () => this.#ranked().filter(({ rttMs }) => rttMs === Infinity);
    let due = unmeasured();
    const lifetimeMs = this.#isOutdated ? RECHECK_INTERVAL_MS : MEASURE_INTERVAL_MS;
    if (now() >= this.#measuredAt + lifetimeMs) {
      this.#measuredAt = now();
      this.#isOutdated = false;
      // An edge that still exists is listed again.
      const kept = [this.#current, ...this.#nearer()];
      for (const [url, edge] of this.#known) {
        if (edge.isDown && !kept.includes(edge) && !seeds.includes(url)) this.#known.delete(url);
      }
      due = this.#ranked();
    }
    await this.#probeAll(due, signal);
    const discovered = unmeasured().filter((edge) => !due.includes(edge));
    await this.#probeAll(discovered, signal);
  }

  #probeAll(edges: Edge[], signal: AbortSignal): Promise<unknown> {
    const probe = async (edge: Edge) => {
      try {
        edge.rttMs = await this.#probe(edge.url, signal);
        edge.isDown = false;
      } catch {
        edge.isDown ||= !signal.aborted;
      }
    };
    return Promise.all(edges.map(probe));
  }

  async #probe(edge: string, outer: AbortSignal): Promise<number> {
    const { now, fetch } = this.#settings;
    let rttMs = Infinity;
    for (let sample = 0; sample < RTT_SAMPLES; sample++) {
      const startedAt = now();
      const { edges } = await withTimeout(PROBE_TIMEOUT_MS, outer, (signal) =>
        request<ConfigResponse>(fetch, { url: `${edge}/v1/config`, signal }),
      );
      rttMs = Math.min(rttMs, now() - startedAt);
      for (const { url, region } of edges)
        if (mayReferTo(edge, url)) this.#add(url).region = region;
    }
    return rttMs;
  }
}
