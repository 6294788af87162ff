/**
 * Tracks the ordering state of all conversations, and creates the `sync` frames that repair gaps.
 * No I/O.
 */

import { type Failure, isNotMember, isRetryable, mayBeTransient } from "../error.ts";
import type { Change, ClientEvent } from "../events.ts";
import type {
  JoinedPayload,
  LeftPayload,
  Listing,
  SyncDonePayload,
  SyncResetPayload,
} from "../types.gen.ts";
import { type Deferred, deferred } from "../waiting.ts";
import type { ClientFrame } from "./frames.ts";
import { ChangeOrder, type Cursor } from "./order.ts";
import { type Position, QuietConversations } from "./position.ts";

/**
 * Maximum number of conversations per frame. Kept small, so that a rejected frame is cheap to
 * retry.
 */
const BATCH_MAX = 64;
/** Maximum number of unanswered frames. The edge stops reading from a session that has too many. */
const IN_FLIGHT_MAX = 16;
const RETRY_MS = 200;
/** Beyond this number, ended memberships that are no longer listed are forgotten. */
const LEFT_MAX = 1_000;
/** Prefix of `sync` frame ids. No `client_msg_id` can start with it. */
const ID_PREFIX = "#";

type Done = Pick<SyncDonePayload, "heads" | "vers"> & Partial<SyncDonePayload>;

/** The destination of events. */
export interface Sink {
  emit(event: ClientEvent): void;
  readonly hasCapacity: boolean;
}

export class Syncs {
  readonly firstResponse: Deferred<void> = deferred();
  /** See `State.stalled`. It is a new array after every change. */
  stalled: string[] = [];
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
  readonly #quiet: QuietConversations;
  readonly #catchUpMessages: number;
  /** The session's first request. Its response lists the conversations that it did not name. */
  #opening: "due" | "sent" | "answered" = "answered";
  #era: number | undefined;
  /** See `Position.left`. */
  #left: Record<string, number> | undefined;
  /** The `ver` of each removal in the last listing. */
  #listedLeft: Record<string, number> = {};
  #frames = 0;
  #resumeId: string | undefined;
  #batch = BATCH_MAX;
  #notBefore = 0;

  constructor(sink: Sink, catchUpMessages: number = Infinity) {
    this.#sink = sink;
    this.#catchUpMessages = catchUpMessages;
    this.#quiet = new QuietConversations(catchUpMessages < Infinity);
  }

  /** Returns the position after all events that have been emitted. */
  position(): Position {
    const conversations: Position["conversations"] = {};
    for (const id of new Set([...this.#quiet.seqs.keys(), ...this.#orders.keys()])) {
      const seq = this.#quiet.seqs.get(id);
      const quiet = seq === undefined ? null : { seq };
      conversations[id] = this.cursor(id) ?? (seq === Infinity ? "unfollowed" : quiet);
    }
    const { isListed: listed, sinceMs, stale, vers } = this.#quiet;
    return {
      listed,
      sinceMs,
      conversations,
      vers: Object.keys(vers).length > 0 ? { ...vers } : undefined,
      era: this.#era,
      left: this.#left && { ...this.#left },
      stale: this.#era ? { ...stale } : undefined,
    };
  }

  restore({ listed, sinceMs, conversations, vers, era, stale, left }: Position): void {
    this.#left = left && { ...left };
    this.#era = era;
    this.#quiet.stale = { ...stale };
    this.#quiet.vers = { ...vers };
    this.#quiet.isListed = listed;
    this.#quiet.sinceMs = sinceMs;
    for (const [id, cursor] of Object.entries(conversations)) {
      if (cursor === "unfollowed") this.unfollow(id);
      else if (cursor?.ver === undefined) this.#quiet.seqs.set(id, cursor?.seq);
      else this.follow(id, cursor);
    }
  }

  /**
   * Records the era in a `hello`, and returns whether it has risen. Delivery then stops in each
   * conversation until a lookup has found the last message that the restore has kept.
   */
  enter(era: number): boolean {
    // A `hello` has no era if no owner has responded yet. Positions from that session may be of any
    // era, so assume the first.
    const known = this.#era ?? (this.#quiet.isListed ? 0 : era);
    this.#era = Math.max(known, era);
    if (known >= era) return false;
    this.#quiet.vers = {};
    this.#left = undefined;
    const { seqs, stale } = this.#quiet;
    for (const [id, { cursor }] of this.#orders) if (cursor) seqs.set(id, cursor.seq);
    for (const [id, seq = Infinity] of seqs) if (seq < Infinity) stale[id] ??= known;
    for (const map of [this.#orders, this.#repairing, this.#memberships]) map.clear();
    return true;
  }

  onConnect(serverTimeMs: number): void {
    this.#quiet.onConnect(serverTimeMs);
  }

  /**
   * The next conversation in which a message must be looked up: the last one before `atMs` or, if
   * `era` is set, the last one up to `seq` that is left from that era.
   */
  get lookup(): { id: string; atMs: number; seq?: number; era?: number } | undefined {
    const { late, seqs, stale, sinceMs = 0 } = this.#quiet;
    const [id] = late.keys();
    return id ? { id, atMs: sinceMs, seq: seqs.get(id), era: stale[id] } : undefined;
  }

  /** Handles the result of a lookup. `seq` is absent if the user has left the conversation. */
  onLookup(id: string, seq?: number): void {
    const { late, seqs, stale } = this.#quiet;
    if (id in stale) this.#onFork(id, seq);
    else if (seq === undefined) seqs.delete(id);
    else if (!this.cursor(id) && seqs.has(id) && seqs.get(id) === undefined) {
      this.follow(id, { seq: Math.max(seq, late.get(id) ?? 0) });
    }
    late.delete(id);
  }

  #onFork(conversation: string, seq?: number): void {
    const { seqs, stale } = this.#quiet;
    const delivered = seqs.get(conversation) ?? 0;
    delete stale[conversation];
    seqs.delete(conversation);
    if (seq !== undefined) {
      this.follow(conversation, { seq: Math.min(seq, delivered) });
      if (seq < delivered) this.#sink.emit({ type: "rewound", conversation, seq });
    }
    this.#sink.emit({ type: seq === undefined ? "left" : "outdated", conversation });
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
    const { seqs, stale } = this.#quiet;
    if (conversation in stale) {
      seqs.set(conversation, Math.min(cursor.seq, seqs.get(conversation) ?? 0));
      return;
    }
    delete this.#quiet.vers[conversation];
    const current = this.cursor(conversation);
    const matches = (key: keyof Cursor) =>
      cursor[key] === undefined || cursor[key] === current?.[key];
    if (matches("seq") && matches("ver") && matches("epoch")) return;
    this.#orders.set(conversation, new ChangeOrder(conversation, cursor));
    this.#resync(conversation);
  }

  unfollow(conversation: string): void {
    for (const map of [this.#orders, this.#repairing, this.#announced]) map.delete(conversation);
    this.#quiet.seqs.set(conversation, Infinity);
    delete this.#quiet.stale[conversation];
    delete this.#quiet.vers[conversation];
  }

  accept(change: Change): void {
    const { conversation } = change;
    const known = this.#orders.get(conversation);
    if (!known && this.#quiet.awaitsStart(conversation)) {
      // The messages are requested once the start is known.
      this.#quiet.listSoon();
      return;
    }
    const order = known ?? this.#firstOrder(change);
    if (change.type === "message") {
      const { seq } = change.payload;
      order.startAfter(Math.min(this.#startOf(conversation, seq), seq - 1));
    }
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
    if (this.#orders.get(conversation)?.isProbing(ver)) return;
    if (this.#orders.get(conversation)?.left) this.#leave(conversation);
    if (this.#orders.get(conversation)?.isEnded && ver > (this.#listedLeft[conversation] ?? 0)) {
      this.#forget(conversation);
    }
    const seq = Math.max(payload.joined_seq - 1, 0);
    if (!this.#orders.has(conversation) && !(conversation in this.#quiet.stale)) {
      // The edge sends the messages since the join, even if the user has been removed again.
      this.#orders.set(conversation, new ChangeOrder(conversation, { seq, ver, epoch }));
    }
    this.#sink.emit({ type: "joined", conversation, payload });
  }

  left(conversation: string, payload: LeftPayload): void {
    const order = this.#repairing.get(conversation);
    if (!this.#recordMembership(conversation, payload.ver) && !order?.isEnded) return;
    if (order) order.left = payload;
    else this.#leave(conversation, payload);
  }

  /** Ends a membership, and requests the next one that has ended too. */
  #leave(conversation: string, payload = this.#orders.get(conversation)?.left): void {
    const ver =
      payload?.ver ??
      Math.max(this.cursor(conversation)?.ver ?? 0, this.#listedLeft[conversation] ?? 0);
    if (this.#left && ver) this.#left[conversation] = ver;
    this.#forget(conversation);
    this.#sink.emit({ type: "left", conversation, payload });
    this.#requestEnded(conversation);
  }

  #forget(conversation: string): void {
    this.unfollow(conversation);
    this.#quiet.seqs.delete(conversation);
  }

  /** Requests a listed membership that has not been delivered, unless one is in progress. */
  #requestEnded(conversation: string): void {
    const ver = this.#left?.[conversation] ?? 0;
    if (this.#orders.has(conversation) || this.#quiet.seqs.get(conversation) !== undefined) return;
    if (!this.#left || ver >= (this.#listedLeft[conversation] ?? 0)) return;
    const order = new ChangeOrder(conversation, { ver });
    order.isEnded = true;
    this.#orders.set(conversation, order);
    this.#resync(conversation);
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
    if (this.#quiet.listAt <= now) {
      this.#quiet.onRequested(now);
      this.#opening = "due";
    }
    if (this.#opening === "due" && this.#notBefore <= now) yield this.open();
    while (this.nextDeadline() <= now) yield { type: "sync", ...this.#buildRequest() };
  }

  nextDeadline(): number {
    if (this.#opening === "due") return this.#notBefore;
    return this.#inFlight.size < IN_FLIGHT_MAX && this.#needingSync().length > 0
      ? this.#notBefore
      : this.#quiet.listAt;
  }

  /** Returns whether `re` refers to one of these frames. */
  owns(re: string): boolean {
    return re.startsWith(ID_PREFIX);
  }

  done(re: string, { heads, vers, unknown = {}, listing }: Done, now: number): void {
    for (const [conversation, order] of this.#close(re)) {
      const [seq, ver] = [heads[conversation], vers[conversation]];
      if (seq === undefined || ver === undefined) order.onSyncFailed();
      else this.#deliver(conversation, order.onSyncDone({ seq, ver }));
      if (order.wantsSync) this.#notBefore = Math.max(this.#notBefore, now + RETRY_MS);
    }
    this.#opening = "answered";
    const stalled = this.stalled.filter((id) => this.#repairing.has(id) && !(id in heads));
    if (stalled.length < this.stalled.length) this.stalled = stalled;
    if (listing) this.#onListing(unknown, listing, now);
    this.firstResponse.resolve();
  }

  /**
   * Handles an error response. A permanent error affects only the conversation that it concerns.
   */
  onRejected(re: string, subject: string | undefined, error: Failure, now: number): void {
    const requested = this.#close(re, subject);
    const isTicketError = re === this.#resumeId && subject === undefined;
    const canRetry = isRetryable(error) || mayBeTransient(error);
    const isFinal = !canRetry && !isTicketError;
    const mayReopen = !isFinal || requested.length > 0;
    if (mayReopen && subject === undefined && this.#opening === "sent") this.#opening = "due";
    if (canRetry) this.#notBefore = now + (error.retryAfterMs ?? RETRY_MS);
    // Request conversations one at a time, to find the one that caused the frame to be rejected.
    if (isFinal && requested.length > 1) this.#batch = 1;
    for (const [conversation, order] of requested) {
      if (error.code === "home_unavailable" && !this.stalled.includes(conversation))
        this.stalled = [...this.stalled, conversation];
      if (isNotMember(conversation, error) && !order.isEnded) {
        order.isEnded = true;
        order.onSyncFailed();
      } else if (isFinal && requested.length === 1) this.#giveUp(conversation, error);
      else order.onSyncFailed();
    }
  }

  /** Handles a lost connection. The next session requests everything that may have been missed. */
  onDisconnect(): void {
    this.#quiet.onDisconnect();
    this.#inFlight.clear();
    this.#announced.clear();
    this.#batch = BATCH_MAX;
    this.#notBefore = 0;
    for (const [conversation, order] of this.#orders) {
      // A `resume` cannot request an ended membership.
      order.isEnded = false;
      this.#resync(conversation);
    }
  }

  /** Follows the conversations that began or received messages since the client's position. */
  #onListing(heads: Record<string, number>, listing: Partial<Listing>, now: number): void {
    const isFollowed = (id: string) => this.cursor(id) !== undefined;
    const { discovered, behind } = this.#quiet.onListing(heads, listing, isFollowed, now);
    for (const id of behind) this.follow(id, this.#quietCursor(id, heads[id]));
    for (const conversation of discovered) {
      this.#sink.emit({ type: "discovered", conversation, headSeq: heads[conversation] ?? 0 });
    }
    if (listing.left) {
      this.#listedLeft = listing.left;
      this.#left ??= { ...listing.left };
      for (const id of Object.keys(this.#left).slice(0, -LEFT_MAX))
        if (!listing.left[id]) delete this.#left[id];
      for (const id in listing.left) this.#requestEnded(id);
    }
    this.#sink.emit({ type: "listed" });
  }

  /** Creates the order of a quiet conversation for its first change, which may reveal a gap. */
  #firstOrder({ conversation, type, payload }: Change): ChangeOrder {
    const cursor = this.#quietCursor(conversation, type === "message" ? payload.seq : 0);
    const { ver = Infinity } = cursor;
    if (payload.ver <= ver) return new ChangeOrder(conversation);
    const order = new ChangeOrder(conversation, cursor);
    if (payload.ver > ver + 1) order.interrupt();
    delete this.#quiet.vers[conversation];
    return order;
  }

  /** Returns where a quiet conversation starts. It has no `ver` if messages are skipped. */
  #quietCursor(conversation: string, headSeq?: number): Cursor {
    const seq = this.#startOf(conversation, headSeq);
    const ver = this.#quiet.vers[conversation];
    return ver !== undefined && seq === this.#quiet.seqs.get(conversation) ? { seq, ver } : { seq };
  }

  /** Returns the `seq` after which a quiet conversation starts. It is infinite if unknown. */
  #startOf(conversation: string, headSeq = 0): number {
    return Math.max(
      this.#quiet.seqs.get(conversation) ?? Infinity,
      headSeq - this.#catchUpMessages,
    );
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
    let ended: string[] | undefined;
    for (const [conversation, order] of requested) {
      order.startAfter(this.#startOf(conversation));
      const { by, after } = order.nextRequest();
      maps[by][conversation] = after;
      if (order.isEnded) ended = [...(ended ?? []), conversation];
    }
    this.#inFlight.set(id, requested);
    const era = this.#era || undefined;
    return { id, payload: { after: maps.seq, after_ver: maps.ver, ended, era } };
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
    const isErased = error.code === "not_found" && this.#listedLeft[conversation];
    if (isNotMember(conversation, error) || isErased || this.#orders.get(conversation)?.left) {
      this.#leave(conversation);
      return;
    }
    const seq = this.cursor(conversation)?.seq;
    this.unfollow(conversation);
    // Unless the conversation is gone, the next session or message tries again from here.
    if (error.code === "not_found") this.#quiet.seqs.delete(conversation);
    else this.#quiet.seqs.set(conversation, seq);
    this.#sink.emit({ type: "error", conversation, error });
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
    if (order.isCaughtUp && order.left) this.#leave(conversation);
  }

  /** Records a join or a leave. Returns false if it was already delivered. */
  #recordMembership(conversation: string, ver: number): boolean {
    if (ver <= (this.#memberships.get(conversation) ?? 0)) return false;
    this.#memberships.set(conversation, ver);
    return true;
  }
}
