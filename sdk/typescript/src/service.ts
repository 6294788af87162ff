/** The connection loop: finds an edge, runs a session until it ends, and reconnects. */

import { Rotation } from "./core/rotation.ts";
import { asHearthError, type Failure, isPermanent, isTokenRejected } from "./error.ts";
import type { Http } from "./http.ts";
import { Nearest } from "./nearest.ts";
import { type Connection, dial } from "./session/dial.ts";
import type { ClientParts } from "./session/receive.ts";
import { Session } from "./session.ts";
import { sleep, withTimeout } from "./waiting.ts";

/**
 * This many consecutive permanent errors close the client. A single one may come from an edge that
 * is starting up.
 */
const REJECTIONS_MAX = 3;
/** A shorter session counts as a failed attempt. */
const STABLE_MIN_MS = 1_000;
/** Upper bound on any delay that an edge requests. */
const DELAY_MAX_MS = 60_000;
/**
 * Maximum number of times that the stall timeout doubles while successive edges acknowledge
 * nothing.
 */
const STALL_DOUBLINGS_MAX = 3;
const MEASURE_INTERVAL_MS = 10 * 60_000;
/** After these events, a page's socket may have died silently. All of them reach `window`. */
const WAKE_EVENTS = ["visibilitychange", "pageshow", "online", "offline"];

export class Service {
  session: Session | undefined;
  readonly #parts: ClientParts;
  readonly #http: Http;
  readonly #nearest: Nearest;
  readonly #rotation: Rotation;
  readonly #stop = new AbortController();
  #ticket: string | undefined;
  #isTokenRejected = false;
  #rejections = 0;
  #stalls = 0;

  constructor(parts: ClientParts, http: Http) {
    this.#parts = parts;
    this.#http = http;
    this.#nearest = new Nearest(parts.settings);
    this.#rotation = new Rotation(parts.settings);
    const { signal } = this.#stop;
    for (const type of WAKE_EVENTS) {
      globalThis.addEventListener?.(type, () => this.session?.probe(), { signal });
    }
    void this.#run(signal);
    void this.#watchForNearerEdge(signal);
  }

  close(error: Failure): Promise<void> {
    this.#stop.abort();
    this.session?.end("closed", error.message);
    this.#parts.emitter.update({ phase: "closed", behind: false, moving: undefined, error });
    return this.#parts.sends.close(error);
  }

  async #run(signal: AbortSignal): Promise<void> {
    const { discovery = "nearest" } = this.#parts.settings;
    // This yields even without a measurement, so the token source is never called from inside a
    // constructor.
    await (discovery === "nearest" && this.#measure());
    while (!signal.aborted) await sleep(Math.min(await this.#round(), DELAY_MAX_MS), signal);
  }

  /**
   * Tries each edge and runs the first established session to its end. Returns the delay before the
   * next round.
   */
  async #round(): Promise<number> {
    const { settings, emitter } = this.#parts;
    let error: Failure | undefined;
    let retryAfterMs = 0;
    for (const edge of this.#rotation.round(this.#nearest.edges)) {
      try {
        const session = await this.#dial(edge);
        return this.#onSessionEnd(session, await session.ended);
      } catch (thrown) {
        const rejection = asHearthError(thrown);
        error = { code: rejection.code, message: `${edge}: ${rejection.message}` };
        retryAfterMs = Math.max(retryAfterMs, rejection.retryAfterMs ?? 0);
        if (error.code !== "unreachable") this.#rotation.avoid(edge, rejection.alternatives);
        if (error.code === "wrong_zone") this.#nearest.exclude(edge);
        this.#isTokenRejected ||= isTokenRejected(error);
        if (
          error.code === "erased" ||
          (isPermanent(rejection) && ++this.#rejections >= REJECTIONS_MAX)
        )
          void this.close(error);
      }
    }
    emitter.update({ phase: "offline", moving: undefined, error });
    return Math.max(this.#rotation.nextBackoff(settings.random()), retryAfterMs);
  }

  #dial(edge: string): Promise<Session> {
    const { settings } = this.#parts;
    return withTimeout(settings.dialTimeoutMs, this.#stop.signal, async (signal) => {
      const token = await settings.token({ reason: this.#isTokenRejected ? "refused" : "connect" });
      this.#isTokenRejected = false;
      return dial(settings, { edge, token, signal }, (connection) =>
        this.#startSession(connection),
      );
    });
  }

  #startSession(connection: Connection): Session {
    const { settings, emitter, syncs } = this.#parts;
    const { resume, ...hello } = connection.hello;
    this.session = new Session(this.#parts, connection, {
      ticket: this.#ticket,
      stallMaxMs: settings.stallMaxMs * 2 ** Math.min(this.#stalls, STALL_DOUBLINGS_MAX),
      regionOf: (edge) => this.#nearest.regionOf(edge),
    });
    this.#ticket = resume;
    this.#rejections = 0;
    this.#http.prefer(connection.edge);
    if (!this.#nearest.isMeasured) void this.#measure();
    emitter.update({
      phase: "online",
      region: hello.region,
      edge: connection.edge,
      behind: syncs.isBehind,
      moving: undefined,
      error: undefined,
    });
    emitter.emit({ type: "connected", payload: hello });
    return this.session;
  }

  /** Handles the end of a session. Returns the delay before the next round. */
  #onSessionEnd({ edge, move, startedAt, acknowledged }: Session, error: Failure): number {
    const { now, random, backoffMinMs } = this.#parts.settings;
    const isStable = now() - startedAt >= STABLE_MIN_MS;
    const isStalled = error.code === "home_unavailable";
    this.session = undefined;
    this.#isTokenRejected = isTokenRejected(error);
    this.#stalls = (acknowledged ? 0 : this.#stalls) + Number(isStalled);
    if (error.code === "session_ended" || error.code === "erased") void this.close(error);
    else this.#parts.emitter.update({ phase: "connecting", behind: false, error });
    if (isStable) this.#rotation.resetBackoff();
    if (move || isStalled || !isStable) this.#rotation.avoid(edge, move?.alternatives);
    if (move) return move.at - now();
    return isStable ? backoffMinMs * random() : this.#rotation.nextBackoff(random());
  }

  async #measure(): Promise<void> {
    await this.#nearest.measure(this.#stop.signal);
    this.#http.prefer(...this.#nearest.edges);
    if (this.session) this.#http.prefer(this.session.edge);
  }

  async #watchForNearerEdge(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      await sleep(MEASURE_INTERVAL_MS, signal);
      await this.#measure();
      const nearer = this.session && this.#nearest.nearerThan(this.session.edge);
      if (nearer) this.session?.moveTo([nearer], 0);
    }
  }
}
