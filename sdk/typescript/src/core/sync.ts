/**
 * Tracks the ordering state of all conversations, and creates the `sync` frames that repair gaps.
 * No I/O.
 */

import { type Failure, isDoubtful, isRetryable } from "../error.ts";
import type { Change, ClientEvent } from "../events.ts";
import type { JoinedPayload, LeftPayload, SyncDonePayload } from "../types.gen.ts";
import type { ClientFrame } from "./frames.ts";
import { type Cursor, type Head, Order } from "./order.ts";

/**
 * Maximum number of conversations per frame. Kept small, so that a rejected frame is cheap to
 * retry.
 */
const BATCH_MAX = 64;
/** Maximum number of unanswered frames. The edge stops reading from a session that has too many. */
const OPEN_MAX = 16;
const RETRY_MS = 200;
/** Prefix of `sync` frame ids. No `client_msg_id` can start with it. */
const ID_PREFIX = "#";

/** The destination of events. */
export interface Sink {
  emit(event: ClientEvent): void;
  readonly hasRoom: boolean;
}

export class Syncs {
  readonly #sink: Sink;
  readonly #orders = new Map<string, Order>();
  /** The conversations that have a gap to repair. */
  readonly #repairing = new Map<string, Order>();
  /** The conversations requested by each unanswered frame. */
  readonly #open = new Map<string, Map<string, Order>>();
  /** The `ver` at which the user last joined or left. */
  readonly #memberships = new Map<string, number>();
  /** The last `seq` that a `behind` frame has announced. */
  readonly #announced = new Map<string, number>();
  #frames = 0;
  #resumeId: string | undefined;
  #batch = BATCH_MAX;
  #notBefore = 0;

  constructor(sink: Sink) {
    this.#sink = sink;
  }

  get isBehind(): boolean {
    return this.#repairing.size + this.#announced.size > 0;
  }

  get isOwed(): boolean {
    return this.#open.size > 0;
  }

  cursor(conversation: string): Cursor | undefined {
    return this.#orders.get(conversation)?.cursor;
  }

  follow(conversation: string, cursor: Cursor): void {
    const at = this.cursor(conversation);
    const agrees = (key: keyof Cursor) => cursor[key] === undefined || cursor[key] === at?.[key];
    if (agrees("seq") && agrees("ver") && agrees("epoch")) return;
    this.#orders.set(conversation, new Order(conversation, cursor));
    this.#askAgain(conversation);
  }

  unfollow(conversation: string): void {
    for (const map of [this.#orders, this.#repairing, this.#announced]) map.delete(conversation);
  }

  take(change: Change): void {
    const { conversation } = change;
    const known = this.#orders.get(conversation);
    const order = known ?? new Order(conversation);
    this.#orders.set(conversation, order);
    // The first change is always delivered, because without it there is no cursor to resume from.
    const staysAtEdge = known && !this.#sink.hasRoom;
    if (staysAtEdge) order.interrupt();
    this.#deliver(conversation, staysAtEdge ? [] : order.take(change));
  }

  /** Handles a join. Delivery of a new conversation starts at the point where the user joined. */
  joined(payload: JoinedPayload): void {
    const { conversation_id: conversation, ver, epoch } = payload;
    if (!this.#noteMembership(conversation, ver)) return;
    const seq = Math.max(payload.joined_seq - 1, 0);
    if (!this.#orders.has(conversation)) {
      if (seq < payload.head_seq) this.follow(conversation, { seq });
      else this.#orders.set(conversation, new Order(conversation, { seq, ver, epoch }));
    }
    this.#sink.emit({ type: "joined", conversation, payload });
  }

  left(conversation: string, payload: LeftPayload): void {
    if (!this.#noteMembership(conversation, payload.ver)) return;
    this.unfollow(conversation);
    this.#sink.emit({ type: "left", conversation, payload });
  }

  behind(conversation: string, toSeq: number): void {
    const seq = this.cursor(conversation)?.seq ?? Infinity;
    if (seq < toSeq) this.#announced.set(conversation, toSeq);
  }

  reset(conversation: string, head: Head): void {
    this.#deliver(conversation, this.#orders.get(conversation)?.reset(head));
  }

  /** Returns the first frame of a session that replaces another. */
  resume(ticket: string): ClientFrame {
    const { id, payload } = this.#ask();
    this.#resumeId = id;
    return { id, type: "resume", payload: { ticket, ...payload } };
  }

  *due(now: number): Generator<ClientFrame> {
    while (this.wakesAt() <= now) yield { type: "sync", ...this.#ask() };
  }

  wakesAt(): number {
    return this.#open.size < OPEN_MAX && this.#wanted().length > 0 ? this.#notBefore : Infinity;
  }

  /** Returns whether `re` refers to one of these frames. */
  owns(re: string): boolean {
    return re.startsWith(ID_PREFIX);
  }

  done(re: string, { heads, vers }: SyncDonePayload, now: number): void {
    for (const [conversation, order] of this.#close(re)) {
      const [seq, ver] = [heads[conversation], vers[conversation]];
      if (seq === undefined || ver === undefined) order.unanswered();
      else this.#deliver(conversation, order.answered({ seq, ver }));
      if (order.wantsSync) this.#notBefore = Math.max(this.#notBefore, now + RETRY_MS);
    }
  }

  /**
   * Handles an error response. A permanent error affects only the conversation that it concerns.
   */
  refused(re: string, about: string | undefined, error: Failure, now: number): void {
    const asked = this.#close(re, about);
    const isTicket = re === this.#resumeId && about === undefined;
    const mayPass = isRetryable(error) || isDoubtful(error);
    const isFinal = !mayPass && !isTicket;
    if (mayPass) this.#notBefore = now + (error.retryAfterMs ?? RETRY_MS);
    // Request conversations one at a time, to find the one that caused the frame to be rejected.
    if (isFinal && asked.length > 1) this.#batch = 1;
    for (const [conversation, order] of asked) {
      if (isFinal && asked.length === 1) this.#giveUp(conversation, error);
      else order.unanswered();
    }
  }

  /** Handles a lost connection. The next session requests everything that may have been missed. */
  disconnected(): void {
    this.#open.clear();
    this.#announced.clear();
    this.#batch = BATCH_MAX;
    this.#notBefore = 0;
    for (const conversation of this.#orders.keys()) this.#askAgain(conversation);
  }

  #wanted(): [string, Order][] {
    return this.#sink.hasRoom ? [...this.#repairing].filter(([, order]) => order.wantsSync) : [];
  }

  #ask() {
    const id = ID_PREFIX + ++this.#frames;
    const asked = new Map(this.#wanted().slice(0, this.#batch));
    const maps: Record<"seq" | "ver", Record<string, number>> = { seq: {}, ver: {} };
    for (const [conversation, order] of asked) {
      const { by, after } = order.ask();
      maps[by][conversation] = after;
    }
    this.#open.set(id, asked);
    return { id, payload: { after: maps.seq, after_ver: maps.ver } };
  }

  /**
   * Closes all requests of a frame, or one of them. Returns those whose conversation is still
   * followed with the same `Order`.
   */
  #close(re: string, only?: string): [string, Order][] {
    const asked = [...(this.#open.get(re) ?? [])];
    if (only === undefined) this.#open.delete(re);
    else this.#open.get(re)?.delete(only);
    return asked.filter(([id, order]) => id === (only ?? id) && this.#orders.get(id) === order);
  }

  #askAgain(conversation: string): void {
    this.#orders.get(conversation)?.unanswered();
    this.#deliver(conversation);
  }

  #giveUp(conversation: string, error: Failure): void {
    this.unfollow(conversation);
    if (error.code === "not_a_member") this.#sink.emit({ type: "left", conversation });
    else this.#sink.emit({ type: "error", conversation, error });
  }

  /** Emits a conversation's events and updates its repair status. */
  #deliver(conversation: string, events: Iterable<ClientEvent> = []): void {
    const order = this.#orders.get(conversation);
    if (!order) return;
    for (const event of events) {
      this.#sink.emit(event);
      // A listener may have called `follow` or `unfollow`.
      if (this.#orders.get(conversation) !== order) return;
    }
    if (order.isWhole) this.#repairing.delete(conversation);
    else this.#repairing.set(conversation, order);
    const toSeq = this.#announced.get(conversation);
    if (toSeq && toSeq <= (order.cursor?.seq ?? 0)) this.#announced.delete(conversation);
  }

  /** Records a join or a leave. Returns false if it was already delivered. */
  #noteMembership(conversation: string, ver: number): boolean {
    if (ver <= (this.#memberships.get(conversation) ?? 0)) return false;
    this.#memberships.set(conversation, ver);
    return true;
  }
}
