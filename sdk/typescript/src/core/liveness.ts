/**
 * Decides when to ping an edge and when to disconnect from it. No I/O: `now` is passed in.
 *
 * Only an unanswered ping marks an edge as lost. Silence alone proves nothing, because timers are
 * suspended in hidden tabs.
 */

const PROBE_TIMEOUT_MS = 5_000;

export interface Timing {
  heartbeatMs: number;
  silenceMaxMs: number;
  stallMaxMs: number;
}

export class Liveness {
  readonly #timing: Timing;
  #pingAt: number;
  #lostAt = Infinity;
  #stalledAt = Infinity;
  /** The time at which to ping an edge that has been silent while a response is outstanding. */
  #earlyPingAt = Infinity;

  constructor(timing: Timing, now: number) {
    this.#timing = timing;
    this.#pingAt = now + timing.heartbeatMs;
  }

  onFrame(): void {
    this.#lostAt = this.#earlyPingAt = Infinity;
  }

  onAck(): void {
    this.#stalledAt = Infinity;
  }

  /** Records which responses the client is currently waiting for. */
  setAwaiting({ ack, sync }: { ack: boolean; sync: boolean }, now: number): void {
    const { silenceMaxMs, stallMaxMs } = this.#timing;
    this.#earlyPingAt =
      ack || sync ? Math.min(this.#earlyPingAt, now + silenceMaxMs / 2) : Infinity;
    this.#stalledAt = ack ? Math.min(this.#stalledAt, now + stallMaxMs) : Infinity;
  }

  /** Pings immediately with a short timeout, after the device has woken up or changed networks. */
  probe(now: number): void {
    this.#pingAt = now;
    this.#lostAt = Math.min(this.#lostAt, now + PROBE_TIMEOUT_MS);
  }

  /** Returns the action that is due. A returned ping counts as sent. */
  due(now: number): "lost" | "stalled" | "ping" | undefined {
    if (now >= this.#lostAt) return "lost";
    if (now >= this.#stalledAt) return "stalled";
    if (now < Math.min(this.#pingAt, this.#earlyPingAt)) return undefined;
    const { heartbeatMs, silenceMaxMs } = this.#timing;
    const timeoutMs = now >= this.#earlyPingAt ? silenceMaxMs / 2 : heartbeatMs;
    this.#lostAt = Math.min(this.#lostAt, now + timeoutMs);
    this.#pingAt = now + heartbeatMs;
    this.#earlyPingAt = Infinity;
    return "ping";
  }

  nextDeadline(): number {
    return Math.min(this.#pingAt, this.#earlyPingAt, this.#lostAt, this.#stalledAt);
  }
}
