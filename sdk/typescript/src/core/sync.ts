/**
 * Tracks the ordering state of all conversations, and creates the `sync` frames that repair gaps.
 * No I/O.
 */

import { type Failure, isRetryable, mayBeTransient } from "../error.ts";
import type { Change, ClientEvent } from "../events.ts";
import type {
  JoinedPayload,
  LeftPayload,
  SyncDonePayload,
  SyncResetPayload,
} from "../types.gen.ts";
import type { ClientFrame } from "./frames.ts";
import { ChangeOrder, type Cursor } from "./order.ts";

/**
 * Maximum number of conversations per frame. Kept small, so that a rejected frame is cheap to
 * retry.
 */
const BATCH_MAX = 64;
/** Maximum number of unanswered frames. The edge stops reading from a session that has too many. */
const IN_FLIGHT_MAX = 16;
const RETRY_MS = 200;
/** Prefix of `sync` frame ids. No `client_msg_id` can start with it. */
const ID_PREFIX = "#";

/** Maximum number of messages delivered from a conversation that the client was not following. */
const DISCOVERED_MESSAGES_MAX = 100;

type Done = Pick<SyncDonePayload, "heads" | "vers"> & Partial<Pick<SyncDonePayload, "unknown">>;

/** The destination of events. */
export interface Sink {
  emit(event: ClientEvent): void;
  readonly hasCapacity: boolean;
}

export class Syncs {
  readonly #sink: Sink;
  readonly #orders = new Map<string, ChangeOrder>();
  /** The conversations that have a gap to repair. */
  readonly #repairing = new Map<string, ChangeOrder>();
  /** The conversations requested by each unanswered frame. */
  readonly #inFlight = new Map<string, Map<string, ChangeOrder>>();
  /** The `ver` at which the user last joined or left. */
  readonly #memberships = new Map<string, number>();
  /** The last `seq` that a `behind` frame has announced. */
  readonly #announced = new Map<string, number>();
  /**
   * The last known `seq` of the user's conversations that are not followed. It is infinite after
   * `unfollow`, so that a reconnect does not follow the conversation again.
   */
  readonly #quiet = new Map<string, number>();
  /** Whether an edge has ever listed the user's conversations. */
  #isListed = false;
  /** The session's first request. Its response lists the conversations that it did not name. */
  #opening: "rejected" | "sent" | "answered" = "answered";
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

  get isAwaitingResponse(): boolean {
    return this.#inFlight.size > 0;
  }

  cursor(conversation: string): Cursor | undefined {
    return this.#orders.get(conversation)?.cursor;
  }

  follow(conversation: string, cursor: Cursor): void {
    const current = this.cursor(conversation);
    const matches = (key: keyof Cursor) =>
      cursor[key] === undefined || cursor[key] === current?.[key];
    if (matches("seq") && matches("ver") && matches("epoch")) return;
    this.#orders.set(conversation, new ChangeOrder(conversation, cursor));
    this.#resync(conversation);
  }

  unfollow(conversation: string): void {
    for (const map of [this.#orders, this.#repairing, this.#announced]) map.delete(conversation);
    this.#quiet.set(conversation, Infinity);
  }

  accept(change: Change): void {
    const { conversation } = change;
    const known = this.#orders.get(conversation);
    const order = known ?? new ChangeOrder(conversation);
    this.#orders.set(conversation, order);
    // The first change is always delivered, because without it there is no cursor to resume from.
    const isDropped = known && !this.#sink.hasCapacity;
    if (isDropped) order.interrupt();
    this.#deliver(conversation, isDropped ? [] : order.accept(change));
  }

  /** Handles a join. Delivery of a new conversation starts at the point where the user joined. */
  joined(payload: JoinedPayload): void {
    const { conversation_id: conversation, ver, epoch } = payload;
    if (!this.#recordMembership(conversation, ver)) return;
    const seq = Math.max(payload.joined_seq - 1, 0);
    if (!this.#orders.has(conversation)) {
      if (seq < payload.head_seq) this.follow(conversation, { seq });
      else this.#orders.set(conversation, new ChangeOrder(conversation, { seq, ver, epoch }));
    }
    this.#sink.emit({ type: "joined", conversation, payload });
  }

  left(conversation: string, payload: LeftPayload): void {
    if (!this.#recordMembership(conversation, payload.ver)) return;
    this.unfollow(conversation);
    this.#quiet.delete(conversation);
    this.#sink.emit({ type: "left", conversation, payload });
  }

  behind(conversation: string, toSeq: number): void {
    const seq = this.cursor(conversation)?.seq ?? Infinity;
    if (seq < toSeq) this.#announced.set(conversation, toSeq);
  }

  reset(conversation: string, { head_seq: seq, ver, reason, first_seq }: SyncResetPayload): void {
    const [order, head] = [this.#orders.get(conversation), { seq, ver }];
    this.#deliver(
      conversation,
      reason === "ahead" ? order?.ahead(head) : order?.reset(head, first_seq ?? 1),
    );
  }

  /** Returns the first frame of a session that replaces no other. */
  open(): ClientFrame {
    this.#opening = "sent";
    return { type: "sync", ...this.#buildRequest() };
  }

  /** Returns the first frame of a session that replaces another. */
  resume(ticket: string): ClientFrame {
    const { id, payload } = this.#buildRequest();
    this.#resumeId = id;
    this.#opening = "sent";
    return { id, type: "resume", payload: { ticket, ...payload } };
  }

  *due(now: number): Generator<ClientFrame> {
    if (this.#opening === "rejected" && this.#notBefore <= now) yield this.open();
    while (this.nextDeadline() <= now) yield { type: "sync", ...this.#buildRequest() };
  }

  nextDeadline(): number {
    if (this.#opening === "rejected") return this.#notBefore;
    return this.#inFlight.size < IN_FLIGHT_MAX && this.#needingSync().length > 0
      ? this.#notBefore
      : Infinity;
  }

  /** Returns whether `re` refers to one of these frames. */
  owns(re: string): boolean {
    return re.startsWith(ID_PREFIX);
  }

  done(re: string, { heads, vers, unknown = {} }: Done, now: number): void {
    for (const [conversation, order] of this.#close(re)) {
      const [seq, ver] = [heads[conversation], vers[conversation]];
      if (seq === undefined || ver === undefined) order.onSyncFailed();
      else this.#deliver(conversation, order.onSyncDone({ seq, ver }));
      if (order.wantsSync) this.#notBefore = Math.max(this.#notBefore, now + RETRY_MS);
    }
    this.#opening = "answered";
    for (const [conversation, seq] of Object.entries(unknown)) this.#onUnknown(conversation, seq);
    this.#isListed = true;
  }

  /**
   * Handles an error response. A permanent error affects only the conversation that it concerns.
   */
  onRejected(re: string, subject: string | undefined, error: Failure, now: number): void {
    const requested = this.#close(re, subject);
    const isTicketError = re === this.#resumeId && subject === undefined;
    const canRetry = isRetryable(error) || mayBeTransient(error);
    const isFinal = !canRetry && !isTicketError;
    if (!isFinal && subject === undefined && this.#opening === "sent") this.#opening = "rejected";
    if (canRetry) this.#notBefore = now + (error.retryAfterMs ?? RETRY_MS);
    // Request conversations one at a time, to find the one that caused the frame to be rejected.
    if (isFinal && requested.length > 1) this.#batch = 1;
    for (const [conversation, order] of requested) {
      if (isFinal && requested.length === 1) this.#giveUp(conversation, error);
      else order.onSyncFailed();
    }
  }

  /** Handles a lost connection. The next session requests everything that may have been missed. */
  onDisconnect(): void {
    this.#inFlight.clear();
    this.#announced.clear();
    this.#batch = BATCH_MAX;
    this.#notBefore = 0;
    for (const conversation of this.#orders.keys()) this.#resync(conversation);
  }

  /** Follows a conversation that began or received messages since the previous session. */
  #onUnknown(conversation: string, headSeq: number): void {
    if (this.#orders.has(conversation)) return;
    const known = this.#quiet.get(conversation);
    this.#quiet.set(conversation, Math.max(known ?? 0, headSeq));
    if (!this.#isListed) return;
    const seq = Math.max(known ?? 0, headSeq - DISCOVERED_MESSAGES_MAX);
    if (seq < headSeq) this.follow(conversation, { seq });
    if (known === undefined) this.#sink.emit({ type: "discovered", conversation, headSeq });
  }

  #needingSync(): [string, ChangeOrder][] {
    return this.#sink.hasCapacity
      ? [...this.#repairing].filter(([, order]) => order.wantsSync)
      : [];
  }

  #buildRequest() {
    const id = ID_PREFIX + ++this.#frames;
    const requested = new Map(this.#needingSync().slice(0, this.#batch));
    const maps: Record<"seq" | "ver", Record<string, number>> = { seq: {}, ver: {} };
    for (const [conversation, order] of requested) {
      const { by, after } = order.nextRequest();
      maps[by][conversation] = after;
    }
    this.#inFlight.set(id, requested);
    return { id, payload: { after: maps.seq, after_ver: maps.ver } };
  }

  /**
   * Closes all requests of a frame, or one of them. Returns those whose conversation is still
   * followed with the same `ChangeOrder`.
   */
  #close(re: string, only?: string): [string, ChangeOrder][] {
    const requested = [...(this.#inFlight.get(re) ?? [])];
    if (only === undefined) this.#inFlight.delete(re);
    else this.#inFlight.get(re)?.delete(only);
    return requested.filter(([id, order]) => id === (only ?? id) && this.#orders.get(id) === order);
  }

  #resync(conversation: string): void {
    this.#orders.get(conversation)?.onSyncFailed();
    this.#deliver(conversation);
  }

  #giveUp(conversation: string, error: Failure): void {
    this.unfollow(conversation);
    if (error.code === "not_a_member") {
      this.#quiet.delete(conversation);
      this.#sink.emit({ type: "left", conversation });
    } else this.#sink.emit({ type: "error", conversation, error });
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
    if (order.isCaughtUp) this.#repairing.delete(conversation);
    else this.#repairing.set(conversation, order);
    const toSeq = this.#announced.get(conversation);
    if (toSeq && toSeq <= (order.cursor?.seq ?? 0)) this.#announced.delete(conversation);
  }

  /** Records a join or a leave. Returns false if it was already delivered. */
  #recordMembership(conversation: string, ver: number): boolean {
    if (ver <= (this.#memberships.get(conversation) ?? 0)) return false;
    this.#memberships.set(conversation, ver);
    return true;
  }
}
