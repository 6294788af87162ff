/**
 * Encrypts and sends the messages of one conversation without waiting for their acks.
 *
 * Each ciphertext names its predecessor, and the home refuses it unless that one was accepted. After
 * any failure, the pipeline waits for all outcomes and starts again at the first remaining message.
 */

import { FRAME_BYTES_MAX, PIPELINE_MAX } from "../../core/limits.ts";
import { type ErrorCode, HearthError, type ServerFrame, type Wait } from "../../index.ts";
import { type Deferred, deferred } from "../../waiting.ts";
import { isTransient, toHearthError } from "../errors.ts";
import type { Batch, Cipher, Ends, SendFrame } from "../link.ts";

/** After this many refusals without an ack, the outbox backs off. */
const REFUSALS_MAX = 3;

export type Outcome = Extract<ServerFrame, { type: "message.ack" | "error" }>;
type Refusal = Extract<Outcome, { type: "error" }>["payload"];

interface Flight {
  frame: SendFrame;
  batch: Batch;
  refusal?: Refusal;
}

export class Pipeline {
  readonly #ends: Ends;
  readonly #id: string;
  /** The unsent messages. The outbox limits these and the flights to `PIPELINE_MAX`. */
  #queue: SendFrame[] = [];
  /** The sent messages without an ack, in order. */
  #flights: Flight[] = [];
  /** The limit on flights. It restarts at 1 after a rate limit, and grows with each ack. */
  #window = PIPELINE_MAX;
  #refusals = 0;
  #isRunning = false;
  #isDraining = false;
  #isWaiting = false;
  #changed: Deferred<void> = deferred();

  constructor(ends: Ends, id: string) {
    this.#ends = ends;
    this.#id = id;
  }

  push(frame: SendFrame): void {
    // The outbox passes on nothing behind a waiting message, so that one has been discarded.
    if (this.#isWaiting) this.#queue = [];
    this.#isWaiting = false;
    this.#queue.push(frame);
    this.#changed.resolve();
    if (!this.#isRunning) void this.#run();
  }

  /** Returns whether the frame is the response to one of these messages. */
  takeOutcome(outcome: Outcome): boolean {
    const flight = this.#flights.find((it) => it.frame.id === outcome.re && !it.refusal);
    if (!flight) return false;
    this.#changed.resolve();
    if (outcome.type === "error") {
      flight.refusal = outcome.payload;
      this.#isDraining = true;
      return true;
    }
    this.#flights = this.#flights.filter((it) => it !== flight);
    this.#window++;
    this.#refusals = 0;
    const payload = { ...outcome.payload, unreachable: flight.batch.unreachable };
    this.#ends.session.onFrame?.({ ...outcome, payload });
    return true;
  }

  get #room(): number {
    return (this.#ends.transport.reorders ? 1 : this.#window) - this.#flights.length;
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    while (!this.#ends.isClosed && this.#queue.length + this.#flights.length > 0) {
      try {
        await this.#step(await this.#ends.cipher());
      } catch (error) {
        if (this.#flights.length === 0) this.#giveBack(refusalOf(error));
        else this.#ends.session.onClose?.({ code: "unreachable", message: String(error) });
      }
    }
    this.#isRunning = false;
  }

  async #step(cipher: Cipher): Promise<void> {
    const [first] = this.#queue;
    this.#changed = deferred();
    if (this.#isDraining && this.#flights.every((it) => it.refusal)) await this.#recover(cipher);
    else if (first && !this.#isDraining && this.#room > 0) await this.#seal(cipher, first);
    else if (this.#flights.length > 0) await this.#changed.promise;
  }

  async #seal(cipher: Cipher, first: SendFrame): Promise<void> {
    const basis = this.#flights.at(-1)?.batch.basis;
    const sealed = await cipher.seal(this.#id, [...this.#queue], basis).catch(toHearthError);
    if (this.#ends.isClosed || this.#queue[0] !== first) return;
    if (sealed instanceof HearthError) {
      if (basis === undefined) throw sealed;
      this.#isDraining = true;
    } else if (sealed.type === "ready") {
      if (this.#report(first)) this.#transmit(sealed);
    } else if (sealed.type === "waiting" && basis === undefined) {
      const { type, ...wait } = sealed;
      for (const { id = "" } of this.#queue.splice(1)) this.#ends.session.onReturn?.(id);
      if (!this.#report(first, wait)) return;
      this.#changed = deferred();
      await Promise.race([cipher.nextChance(), this.#changed.promise]);
      if (this.#queue[0] === first) this.#report(first, wait);
    } else this.#isDraining = true;
  }

  /** Tells the outbox whether the first message waits. Returns false if it has been discarded. */
  #report({ id = "" }: SendFrame, wait?: Wait): boolean {
    const isWanted = this.#ends.session.onWait?.(id, wait) ?? false;
    if (!isWanted) this.#queue.shift();
    this.#isWaiting = isWanted && wait !== undefined;
    return isWanted;
  }

  #transmit(batch: Batch): void {
    const frames = this.#queue.splice(0, Math.min(batch.payloads.length, this.#room));
    for (const [at, frame] of frames.entries()) {
      if (this.#ends.isClosed) return;
      const sealed = { ...frame, payload: batch.payloads[at] } as SendFrame;
      this.#flights.push({ frame, batch });
      // The edge would close the session, and the frame would be resent forever.
      if (JSON.stringify(sealed).length > FRAME_BYTES_MAX) {
        const payload = { code: "too_large", message: "the frame is too long" } as const;
        this.takeOutcome({ type: "error", re: frame.id, payload });
      } else this.#ends.transport.send(sealed);
    }
  }

  /** Fails the messages that were rejected for good, and queues the others again. */
  async #recover(cipher: Cipher): Promise<void> {
    const failed = this.#flights.splice(0) as Required<Flight>[];
    this.#isDraining = false;
    this.#queue.unshift(...failed.map(({ frame }) => frame));
    // After a transient error the message may have arrived, so it keeps its ciphertext.
    const final = failed.filter(({ refusal }) => !isTransient(refusal));
    for (const code of new Set(final.map(({ refusal }) => refusal.code))) {
      const same = final.filter(({ refusal }) => refusal.code === code);
      const ids = same.map(({ frame }) => frame.id ?? "");
      if (await cipher.onRejected(this.#id, ids, code)) continue;
      for (const { frame, refusal } of same) this.#reject(frame, refusal);
    }
    const transient = failed.find(({ refusal }) => isTransient(refusal))?.refusal;
    if (transient?.code === "rate_limited") this.#window = 1;
    if (transient) this.#giveBack(transient);
    else if (failed.length > 0 && ++this.#refusals >= REFUSALS_MAX)
      this.#giveBack({ code: "overloaded", message: "the encrypted group keeps changing" });
  }

  /** Returns the whole queue to the outbox, which decides whether and when to retry the first. */
  #giveBack(refusal: Refusal): void {
    const [first, ...later] = this.#queue.splice(0);
    this.#isWaiting = false;
    for (const { id = "" } of later) this.#ends.session.onReturn?.(id);
    if (first) this.#reject(first, refusal);
  }

  #reject(frame: SendFrame, payload: Refusal): void {
    this.#queue = this.#queue.filter((it) => it !== frame);
    this.#ends.session.onFrame?.({
      type: "error",
      re: frame.id,
      conversation_id: this.#id,
      payload,
    });
  }
}

function refusalOf(thrown: unknown): Refusal {
  const { code, message, retryAfterMs: retry_after_ms } = toHearthError(thrown);
  // These concern the session, and must not fail an outbox entry.
  const isUnrelated = code === "unauthenticated" || code === "closed";
  return { code: (isUnrelated ? "unreachable" : code) as ErrorCode, message, retry_after_ms };
}
