/** The connection loop: finds an edge, runs a session until it ends, and reconnects. */

import { lastShared } from "./core/restore.ts";
import { Rotation } from "./core/rotation.ts";
import { asHearthError, type Failure, isPermanent, isTokenRejected } from "./error.ts";
import type { Http } from "./http.ts";
import { Nearest } from "./nearest.ts";
import type { Transport } from "./options.ts";
import { type Connection, dial } from "./session/dial.ts";
import type { ClientParts } from "./session/receive.ts";
import { Session } from "./session.ts";
import type { Restore } from "./types.gen.ts";
import { sleep, withTimeout } from "./waiting.ts";

/**
 * This many consecutive permanent errors close the client. A single one may come from an edge that
 * is starting up.
 */
const REJECTIONS_MAX = 3;
/** Time in which the token source must replace an expired token. */
const EXPIRED_GRACE_MS = 60_000;
const EXPIRED_GRACE_AT_START_MS = 3_000;
/**
 * The next transport is tried after this many consecutive sessions without a response. Some proxies
 * allow an upgrade and then drop the frames.
 */
const UNANSWERED_MAX = 2;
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
  readonly #transports: Transport[];
  /** The index of the transport to try first. */
  #transport = 0;
  #unanswered = 0;
  #isLookingUp = false;
  #restore: Restore = { era: 0, shared_until_ms: null };
  #expiredUntil: number | undefined;
  readonly #createdAt: number;
  #ticket: string | undefined;
  #isTokenRejected = false;
  #rejections = 0;
  #stalls = 0;

  constructor(parts: ClientParts, http: Http) {
    this.#parts = parts;
    this.#http = http;
    this.#createdAt = parts.settings.now();
    this.#transports = parts.settings.transports ?? ["websocket", "sse", "poll"];
    this.#nearest = new Nearest(parts.settings);
    this.#rotation = new Rotation(parts.settings);
    const { signal } = this.#stop;
    for (const type of WAKE_EVENTS) {
      globalThis.addEventListener?.(type, () => this.session?.probe(), { signal });
    }
    parts.emitter.listen(({ type }) => type === "listed" && this.#lookUpStarts(signal));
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
        const session = await this.#dial(edge, this.#transportsInTurn(), (connection) =>
          this.#startSession(connection),
        );
        return this.#onSessionEnd(session, await session.ended);
      } catch (thrown) {
        const rejection = asHearthError(thrown);
        error = { code: rejection.code, message: `${edge}: ${rejection.message}` };
        retryAfterMs = Math.max(retryAfterMs, rejection.retryAfterMs ?? 0);
        if (error.code !== "unreachable") this.#rotation.avoid(edge, rejection.alternatives);
        if (error.code === "wrong_zone") this.#nearest.exclude(edge);
        this.#isTokenRejected ||= isTokenRejected(error);
        const isFinal = isPermanent(rejection) || this.#staysExpired(error);
        if (error.code === "erased" || (isFinal && ++this.#rejections >= REJECTIONS_MAX))
          void this.close(error);
      }
    }
    emitter.update({ phase: "offline", moving: undefined, error });
    return Math.max(this.#rotation.nextBackoff(settings.random()), retryAfterMs);
  }

  /** Returns whether the token source has had enough time to replace an expired token. */
  #staysExpired({ code }: Failure): boolean {
    if (code !== "token_expired") return false;
    const now = this.#parts.settings.now();
    this.#expiredUntil ??= now + (this.#ticket ? EXPIRED_GRACE_MS : EXPIRED_GRACE_AT_START_MS);
    return now >= this.#expiredUntil;
  }

  async #dial<Value>(
    edge: string,
    transports: Transport[],
    adopt: (connection: Connection) => Value,
  ): Promise<Value> {
    const [{ settings }, stop] = [this.#parts, this.#stop.signal];
    const reason = this.#isTokenRejected ? "refused" : "connect";
    const token = await withTimeout(settings.dialTimeoutMs, stop, async () =>
      settings.token({ reason }),
    );
    this.#isTokenRejected = false;
    return dial(this.#parts, { edge, token, transports, stop }, adopt);
  }

  /** Returns the transports to try, starting with the one that worked last. */
  #transportsInTurn(): Transport[] {
    return [...new Set([...this.#transports.slice(this.#transport), ...this.#transports])];
  }

  /** Moves a session from a fallback to a better transport if that works again. */
  async #upgrade(session: Session): Promise<void> {
    const better = this.#transports.slice(0, this.#transport);
    if (better.length === 0) return;
    await this.#dial(session.edge, better, ({ link, transport }) => {
      link.close();
      this.#transport = this.#transports.indexOf(transport);
      session.moveTo([session.edge], 0);
    });
  }

  #startSession(connection: Connection): Session {
    const { settings, emitter, syncs, receipts } = this.#parts;
    const { resume, ...hello } = connection.hello;
    this.#restore = hello.restore ?? this.#restore;
    const isRestored = hello.restore && syncs.enter(hello.restore.era);
    if (isRestored) {
      this.#ticket = undefined;
      receipts.clear();
    }
    this.session = new Session(this.#parts, connection, {
      ticket: this.#ticket,
      stallMaxMs: settings.stallMaxMs * 2 ** Math.min(this.#stalls, STALL_DOUBLINGS_MAX),
      regionOf: (edge) => this.#nearest.regionOf(edge),
    });
    // An edge delays `hello` while a home is down.
    syncs.onConnect(hello.server_time_ms - Math.round(settings.now() - this.#createdAt));
    this.#ticket = resume;
    this.#rejections = 0;
    this.#expiredUntil = undefined;
    this.#transport = this.#transports.indexOf(connection.transport);
    this.#http.prefer(connection.edge);
    if (!this.#nearest.isMeasured) void this.#measure();
    emitter.update({
      phase: "online",
      region: hello.region,
      edge: connection.edge,
      transport: connection.transport,
      behind: syncs.isBehind,
      moving: undefined,
      error: undefined,
    });
    if (isRestored) emitter.emit({ type: "restored" });
    emitter.emit({ type: "connected", payload: hello });
    return this.session;
  }

  /** Handles the end of a session. Returns the delay before the next round. */
  #onSessionEnd(
    { edge, move, startedAt, acknowledged, responded }: Session,
    error: Failure,
  ): number {
    const { now, random, backoffMinMs } = this.#parts.settings;
    const isStable = now() - startedAt >= STABLE_MIN_MS;
    const isStalled = error.code === "home_unavailable";
    this.session = undefined;
    this.#unanswered = responded || error.code !== "unreachable" ? 0 : this.#unanswered + 1;
    if (this.#unanswered >= UNANSWERED_MAX) this.#transport++;
    this.#isTokenRejected = isTokenRejected(error);
    this.#stalls = (acknowledged ? 0 : this.#stalls) + Number(isStalled);
    if (error.code === "session_ended" || error.code === "erased") void this.close(error);
    else this.#parts.emitter.update({ phase: "connecting", behind: false, error });
    if (isStable) this.#rotation.resetBackoff();
    const isLeaving = move && !move.alternatives.includes(edge);
    if (isLeaving || isStalled || !isStable) this.#rotation.avoid(edge, move?.alternatives);
    if (move) return move.at - now();
    return isStable ? backoffMinMs * random() : this.#rotation.nextBackoff(random());
  }

  /** Finds where delivery starts in conversations whose head was unknown at the first connection. */
  async #lookUpStarts(signal: AbortSignal): Promise<void> {
    if (this.#isLookingUp) return;
    this.#isLookingUp = true;
    const { syncs, settings } = this.#parts;
    while (syncs.lookup && !signal.aborted) {
      const { id, atMs, seq = 0, era } = syncs.lookup;
      const read = (query: { after?: number; at_ms?: number }) =>
        this.#http.get("/v1/conversations/{id}/messages", {
          path: { id },
          query: { ...query, limit: 1 },
          signal,
        });
      try {
        if (era === undefined) {
          const page = await read({ at_ms: atMs });
          const [nearest] = page.messages;
          syncs.onLookup(id, nearest ? nearest.seq - Number(nearest.ts_ms >= atMs) : page.head_seq);
        } else {
          syncs.onLookup(id, await lastShared(seq, era, this.#restore, (after) => read({ after })));
        }
        this.session?.wake();
      } catch (error) {
        if (["not_a_member", "not_found"].includes(asHearthError(error).code)) syncs.onLookup(id);
        else await sleep(settings.backoffMaxMs, signal);
      }
    }
    this.#isLookingUp = false;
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
      else if (this.session) await this.#upgrade(this.session).catch(() => {});
    }
  }
}
