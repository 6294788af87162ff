/**
 * Orders the changes of one conversation: duplicates are dropped, gaps are requested, and nothing
 * is delivered past a gap. No I/O.
 *
 * A gap is repaired by `ver`, which also recovers edits and reactions. If no `ver` is known or too
 * much is missing, it is repaired by `seq`.
 *
 * The history of a single-region conversation may fork: after the loss of a region, different
 * changes reuse the same numbers under a higher epoch. Each session therefore first probes for the
 * last message that both histories share.
 */

import type { Change, ClientEvent } from "../events.ts";
import type { LeftPayload } from "../types.gen.ts";
import { ChangeBuffer } from "./changes.ts";
import { type Traits, traitsOf } from "./traits.ts";

/** The position up to which the application has received a conversation. */
export interface Cursor {
  /** The seq of the last message, or 0 if there is none. */
  seq: number;
  /**
   * The version of the last change. Without it, earlier edits, deletions and reactions are not
   * delivered.
   */
  ver?: number;
  /** The highest epoch seen. Without it, an earlier fork is not detected. */
  epoch?: number;
}

/** One conversation's part of a `sync` frame. */
export interface SyncRequest {
  by: "seq" | "ver";
  after: number;
}

/** One conversation's part of `sync.done`. */
export interface Head {
  seq: number;
  ver: number;
}

interface Probe {
  afterSeq: number;
  /**
   * Whether a change has proved a fork. A short history alone is no proof, because an edge may lag.
   */
  forked: boolean;
  /** The last delivered message that the edge has confirmed. */
  shared?: Cursor;
  /** Set while the last change is requested again, because it followed the last message. */
  byVer?: boolean;
}

/** The generators advance the cursor with each event that the caller consumes. */
export class ChangeOrder {
  /** Whether changes are requested as a former member, who cannot probe for a fork. */
  isEnded = false;
  /** The removal that waits for earlier changes. */
  left: LeftPayload | undefined;
  readonly #conversation: string;
  readonly #traits: Traits;
  readonly #buffer = new ChangeBuffer();
  #position: Partial<Cursor>;
  /** `stale` means that a request is in flight but its response will be ignored. */
  #repair: "none" | "needed" | "requested" | "stale" = "none";
  #bySeq: boolean;
  #probe: Probe | undefined;
  /**
   * True if the last probe did not confirm all delivered messages. The next change shows whether
   * they were lost.
   */
  #isUnconfirmed = false;
  /** The seq of the last message that is known to have expired. */
  #expiredSeq = 0;

  /** Without a cursor, delivery starts at the first change that arrives. */
  constructor(conversation: string, cursor?: Partial<Cursor>) {
    this.#conversation = conversation;
    this.#traits = traitsOf(conversation);
    this.#position = { ...cursor };
    this.#bySeq = cursor !== undefined && cursor.ver === undefined;
  }

  get cursor(): Cursor | undefined {
    const { seq } = this.#position;
    return seq === undefined ? undefined : { ...this.#position, seq };
  }

  get isCaughtUp(): boolean {
    return this.#repair === "none";
  }

  get wantsSync(): boolean {
    return this.#repair === "needed";
  }

  /** Returns whether a probe has requested this change although it was delivered. */
  isProbing(ver: number): boolean {
    return !!this.#probe?.byVer && ver === this.#position.ver;
  }

  /** Sets where the delivery of messages starts, unless it has already started. */
  startAfter(seq: number): void {
    if (seq < Infinity) this.#position.seq ??= seq;
  }

  /** Accepts a change in arrival order, and yields the changes that can now be delivered. */
  *accept(change: Change): Generator<ClientEvent> {
    const { ver, epoch } = change.payload;
    if (this.#provesFork(change)) {
      if (!this.#probe?.forked) this.interrupt(true);
    } else if (!this.#isDelivered(change)) {
      this.#buffer.add(change);
    } else if (this.#probe && change.type === "message") {
      const { seq } = change.payload;
      if (seq > (this.#probe.shared?.seq ?? 0)) this.#probe.shared = { seq, ver, epoch };
    }
    if (this.#probe) return;
    yield* this.#release(
      this.isCaughtUp && (this.#traits.maySkip || this.#position.ver === undefined),
    );
    if (this.#buffer.first && this.isCaughtUp) this.#repair = "needed";
  }

  /**
   * Records that changes were missed, or dropped because the buffer was full. A response in flight
   * will be ignored.
   */
  interrupt(forked: boolean = this.#probe?.forked ?? false): void {
    const { seq = 0, epoch } = this.#position;
    if (forked || (this.#traits.mayFork && seq > this.#expiredSeq && epoch !== undefined)) {
      this.#probe = { afterSeq: Math.max(seq - 1, this.#expiredSeq), forked };
    }
    this.#buffer.clear();
    this.#repair = this.isCaughtUp || this.wantsSync ? "needed" : "stale";
  }

  /** Records that the session or its `sync` failed, so no response will arrive. */
  onSyncFailed(): void {
    this.interrupt();
    this.#repair = "needed";
  }

  /** Returns the request to send to the edge, and marks it as sent. */
  nextRequest(): SyncRequest {
    const { seq = 0, ver = 0 } = this.#position;
    this.#repair = "requested";
    if (this.isEnded) this.#probe = undefined;
    this.#bySeq ||= this.#position.ver === undefined;
    if (this.#buffer.overflowed) this.#buffer.clear();
    if (this.#probe?.byVer) return { by: "ver", after: ver - 1 };
    if (this.#probe) return { by: "seq", after: this.#probe.afterSeq };
    return this.#bySeq ? { by: "seq", after: seq } : { by: "ver", after: ver };
  }

  /**
   * Handles `sync.reset`: the edge will not send that many changes, or some have expired, so the
   * messages from `firstSeq` on are requested by `seq`.
   */
  *reset(head: Head, firstSeq = 1): Generator<ClientEvent> {
    this.#position.seq = Math.max(this.#position.seq ?? head.seq, firstSeq - 1);
    this.#expiredSeq = firstSeq - 1;
    if (this.#probe?.byVer) this.#probe = undefined;
    if (this.#probe) this.#probe.afterSeq = Math.max(this.#probe.afterSeq, this.#expiredSeq);
    this.#buffer.dropBefore(firstSeq);
    this.#bySeq = true;
    if (this.#repair === "requested") this.#repair = "stale";
    yield { type: "outdated", conversation: this.#conversation };
  }

  /** Handles `sync.reset` for a position beyond the head: the changes after `head` no longer exist. */
  *ahead(head: Head): Generator<ClientEvent> {
    // A probe also finds replaced messages before the head.
    if (this.#probe) return;
    yield* this.#rewind({ seq: Math.min(this.#position.seq ?? head.seq, head.seq), ver: head.ver });
  }

  /** Handles `sync.done`: the edge has sent the requested changes up to `head`. */
  *onSyncDone(head: Head): Generator<ClientEvent> {
    const isCurrent = this.#repair === "requested";
    this.#repair = "needed";
    if (isCurrent)
      yield* this.#probe ? this.#finishProbe(this.#probe, head) : this.#finishRepair(head);
  }

  *#finishRepair(head: Head): Generator<ClientEvent> {
    yield* this.#release(true);
    if (this.#buffer.overflowed) return;
    this.#position.seq ??= head.seq;
    // A message that is still missing may precede the cursor's `ver`.
    this.#bySeq = this.#position.seq < head.seq || this.#buffer.first !== undefined;
    if (this.#bySeq) return;
    this.#position.ver = Math.max(this.#position.ver ?? 0, head.ver);
    this.#repair = "none";
  }

  *#finishProbe(probe: Probe, head: Head): Generator<ClientEvent> {
    const { seq = 0, ver = 0 } = this.#position;
    if (!probe.shared && probe.afterSeq > this.#expiredSeq) {
      const twiceAsFar = seq - 2 * (seq - probe.afterSeq);
      probe.afterSeq = Math.max(Math.min(twiceAsFar, head.seq - 1), this.#expiredSeq);
      return;
    }
    const shared = probe.shared ?? { seq: this.#expiredSeq };
    if (!probe.forked && !probe.byVer && shared.seq === seq && (shared.ver ?? ver) < ver) {
      probe.byVer = true;
      return;
    }
    this.#probe = undefined;
    this.#isUnconfirmed = !probe.forked && shared.seq < seq;
    if (probe.forked) return yield* this.#rewind(shared);
    // Drop the buffered changes. They are sent again and evaluated then.
    if (this.#isUnconfirmed) this.#buffer.clear();
    yield* this.#release(false);
    // The probe has already fetched the missed messages, and often nothing else has changed.
    if ((this.#position.ver ?? 0) >= head.ver) yield* this.#finishRepair(head);
  }

  *#rewind(shared: Cursor): Generator<ClientEvent> {
    const conversation = this.#conversation;
    const lostMessages = shared.seq < (this.#position.seq ?? 0);
    this.#position = shared;
    this.#bySeq = shared.ver === undefined;
    this.#buffer.clear();
    if (lostMessages) yield { type: "rewound", conversation, seq: shared.seq };
    // Edits of the shared messages may have been lost too.
    yield { type: "outdated", conversation };
  }

  /**
   * Yields the buffered changes that are next in order. `maySkip` allows gaps in `ver`, because the
   * edge has omitted nothing that this user should receive.
   */
  *#release(maySkip: boolean): Generator<Change> {
    for (
      let next = this.#buffer.first;
      next && this.#isNext(next, maySkip);
      next = this.#buffer.first
    ) {
      this.#buffer.shift();
      this.#isUnconfirmed = false;
      if (next.type === "message") this.#position.seq = next.payload.seq;
      this.#position.ver = Math.max(this.#position.ver ?? 0, next.payload.ver);
      this.#position.epoch = Math.max(this.#position.epoch ?? 0, next.payload.epoch);
      yield next;
    }
  }

  #isNext(change: Change, maySkip: boolean): boolean {
    const { seq, ver = 0 } = this.#position;
    const followsByVer = maySkip || change.payload.ver <= ver + 1;
    if (change.type !== "message") return followsByVer;
    const followsBySeq = seq === undefined || change.payload.seq <= seq + 1;
    return followsBySeq && (followsByVer || this.#bySeq);
  }

  #isDelivered({ type, payload }: Change): boolean {
    const { seq = 0, ver = 0 } = this.#position;
    return type === "message" ? payload.seq <= seq : payload.ver <= ver;
  }

  /**
   * Returns whether the change takes the position of one that was delivered under a lower epoch.
   */
  #provesFork(change: Change): boolean {
    const { ver = 0, epoch = Infinity } = this.#position;
    const isTaken = this.#isUnconfirmed || this.#isDelivered(change) || change.payload.ver <= ver;
    return !this.isEnded && this.#traits.mayFork && change.payload.epoch > epoch && isTaken;
  }
}
