/** What a program chooses, and the defaults. */

import type { Cursor } from "./core/order.ts";
import type { Store } from "./store.ts";

/**
 * Gives an identity token. It is asked before every connection and request, so it should cache.
 * `renew` wants a token that lasts longer; `refused` means that an edge rejected the last one.
 * When it throws, the client asks again later.
 */
export type TokenSource = (request: {
  reason: "connect" | "request" | "renew" | "refused";
}) => string | Promise<string>;

export interface Bounds {
  /** Entries in the outbox, failed ones included. More are refused with `outbox_full`. */
  outboxMessages: number;
  /** Events that wait for a reader of `events()`. More are left at the edge until there is room. */
  eventMessages: number;
  /** For one attempt: token, upgrade and `hello` together. */
  dialTimeoutMs: number;
  /** The longest pause after the first failed round over all edges. It doubles with each round. */
  backoffMinMs: number;
  backoffMaxMs: number;
  /** An edge that owes an answer and is silent for so long is left. */
  silenceMaxMs: number;
  /** An edge that talks but acknowledges nothing for so long is left: it may be cut off. */
  stallMaxMs: number;
  /** How long one HTTP request is tried, over all edges. */
  httpTimeoutMs: number;
}

export interface HttpOptions extends Partial<Bounds> {
  /** URLs of edges, the preferred one first. */
  edges: string[];
  /** Without it, only routes that need no token work. */
  token?: TokenSource;
  fetch?: typeof fetch;
  /** A monotonic clock in milliseconds. */
  now?: () => number;
  /** In 0..1, for jitter. */
  random?: () => number;
}

export interface Options extends HttpOptions {
  token: TokenSource;
  /**
   * What to do with the edges that `GET /v1/config` names.
   * - `nearest`, the default: measure all, and prefer the shortest round trip.
   * - `fallback`: prefer `edges` in their order, and use the others when those fail.
   * - `off`: do not ask.
   */
  discovery?: "nearest" | "fallback" | "off";
  /** Keeps the outbox; in memory by default. One client at a time may use a store. */
  store?: Store;
  /** This device's id, for tokens that name none. */
  device?: string;
  /** What the program already has, by conversation. See `Client.follow`. */
  cursors?: Record<string, Cursor>;
  /** For runtimes without a global one. Node 20 takes that of the package `ws`. */
  WebSocket?: new (
    url: string,
    protocols: string[],
  ) => unknown;
}

type Defaults = Bounds & Required<Pick<HttpOptions, "fetch" | "now" | "random">>;

/** Options with the defaults filled in. */
export type Settings<Chosen = Options> = Chosen & Defaults;

/** The bounds are those of the Rust SDK. */
const DEFAULTS: Defaults = {
  outboxMessages: 1_024,
  eventMessages: 4_096,
  dialTimeoutMs: 5_000,
  backoffMinMs: 100,
  backoffMaxMs: 3_000,
  silenceMaxMs: 8_000,
  stallMaxMs: 10_000,
  httpTimeoutMs: 30_000,
  fetch: (input, init) => fetch(input, init),
  now: () => performance.now(),
  random: Math.random,
};

export function withDefaults<Chosen extends HttpOptions>(options: Chosen): Settings<Chosen> {
  if (options.edges.length === 0) throw new TypeError("`edges` needs at least one URL");
  const chosen = Object.entries(options).filter(([, value]) => value !== undefined);
  const edges = options.edges.map((url) => new URL(url).href.replace(/\/$/, ""));
  return { ...DEFAULTS, ...(Object.fromEntries(chosen) as Chosen), edges };
}
