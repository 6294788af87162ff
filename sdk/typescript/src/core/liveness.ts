/**
 * Decides when to ping an edge and when to disconnect from it. No I/O: `now` is passed in.
 *
 * Only an unanswered ping marks an edge as lost. Silence alone proves nothing, because timers are
 * suspended in hidden tabs.
 */

const PROBE_TIMEOUT_MS = 5_000;
/** The fraction of the silence timeout after which a response is late, and then a pong. */
const PATIENCE_DIVISOR = 16;

export interface Timing {
  heartbeatMs: number;
  silenceMaxMs: number;
  stallMaxMs: number;
  /** When a session last replaced one that had gone silent. It limits the rate of failovers. */
  failedOverAt?: number;
}

export class Liveness {
  readonly #timing: Timing;
  #pingAt: number;
  #lostAt = Infinity;
  #stalledAt = Infinity;
  /** The time at which to ping an edge that has been silent while a response is outstanding. */
  #earlyPingAt = Infinity;
  /** Number of pings since the last ack. Each doubles the delay of the next early one. */
  #pings = 0;
  /** When the first ping of the current silence was sent. */
  #pingedAt: number | undefined;
  #overdueAt = Infinity;
  /** The time that the last ping took. */
  #roundTripMs = 0;

  constructor(timing: Timing, now: number) {
    this.#timing = timing;
    this.#pingAt = now + timing.heartbeatMs;
  }

  onFrame(now: number): void {
    if (this.#pingedAt !== undefined) this.#roundTripMs = now - this.#pingedAt;
    this.#pingedAt = undefined;
    this.#lostAt = this.#earlyPingAt = this.#overdueAt = Infinity;
  }

  onAck(): void {
    this.#stalledAt = Infinity;
    this.#pings = 0;
  }

  /** Records which responses the client is currently waiting for. */
  setAwaiting({ ack, sync }: { ack: boolean; sync: boolean }, now: number): void {
    if (!ack && !sync) this.#pings = 0;
    this.#earlyPingAt =
      ack || sync ? Math.min(this.#earlyPingAt, now + this.#pingDelayMs()) : Infinity;
    this.#stalledAt = ack ? Math.min(this.#stalledAt, now + this.#timing.stallMaxMs) : Infinity;
  }

  /** Pings immediately with a short timeout, after the device has woken up or changed networks. */
  probe(now: number): void {
    this.#pingAt = now;
    this.#lostAt = Math.min(this.#lostAt, now + PROBE_TIMEOUT_MS);
  }

  /**
   * Returns the action that is due. A returned ping counts as sent, and its pong distinguishes a slow
   * home from a silent edge. Once it is `overdue`, other edges are tried in parallel.
   */
  due(now: number): "lost" | "stalled" | "overdue" | "ping" | undefined {
    if (now >= this.#lostAt) return "lost";
    if (now >= this.#stalledAt) return "stalled";
    if (now >= this.#overdueAt) {
      this.#overdueAt = Infinity;
      return "overdue";
    }
    if (now < Math.min(this.#pingAt, this.#earlyPingAt)) return undefined;
    const { heartbeatMs, silenceMaxMs, failedOverAt = -Infinity } = this.#timing;
    const timeoutMs = now >= this.#earlyPingAt ? silenceMaxMs - this.#pingDelayMs() : heartbeatMs;
    this.#lostAt = Math.min(this.#lostAt, now + timeoutMs);
    this.#pingAt = now + heartbeatMs;
    this.#earlyPingAt = Infinity;
    this.#pings++;
    if (this.#pingedAt === undefined) {
      this.#pingedAt = now;
      const patienceMs = Math.max(silenceMaxMs / PATIENCE_DIVISOR, 2 * this.#roundTripMs);
      this.#overdueAt = Math.max(now + patienceMs, failedOverAt + silenceMaxMs);
    }
    return "ping";
  }

  nextDeadline(): number {
    return Math.min(
      this.#pingAt,
      this.#earlyPingAt,
      this.#overdueAt,
      this.#lostAt,
      this.#stalledAt,
    );
  }

  #pingDelayMs(): number {
    return this.#timing.silenceMaxMs * Math.min(2 ** this.#pings / PATIENCE_DIVISOR, 1 / 2);
  }
}
