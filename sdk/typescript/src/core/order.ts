/**
 * The order of one conversation: duplicates are dropped, gaps are asked for, and nothing is
 * delivered past a gap. Pure.
 *
 * A gap is repaired by `ver`, which brings edits and reactions too. Where no `ver` is known, or too
 * much is missing, it is repaired by `seq`.
 *
 * In class `region` history may fork: after a lost region, other changes get the same numbers under
 * a higher epoch. So each session first probes for the last message that both histories share.
 */

import type { Change, ClientEvent } from "../events.ts";
import { HeldChanges } from "./changes.ts";
import { type Traits, traitsOf } from "./traits.ts";

/** How far a program has a conversation. */
export interface Cursor {
  /** The last message; 0 for none. */
  seq: number;
  /** The last change. Without it, earlier edits, deletions and reactions are not delivered. */
  ver?: number;
  /** The highest epoch seen. Without it, an earlier fork goes unnoticed. */
  epoch?: number;
}

/** One conversation's part of a `sync` frame. */
export interface Question {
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
  /** A change has proved the fork. A short history alone does not: an edge may lag. */
  forked: boolean;
  /** The last delivered message that the edge has confirmed. */
  shared?: Cursor;
}

/** The generators move the cursor with each event that the caller takes. */
export class Order {
  readonly #conversation: string;
  readonly #traits: Traits;
  readonly #held = new HeldChanges();
  #at: Partial<Cursor>;
  /** `stale`: asked, but the answer will not count. */
  #repair: "whole" | "wanted" | "asked" | "stale" = "whole";
  #bySeq: boolean;
  #probe: Probe | undefined;
  /** The last probe missed delivered messages. The next change shows whether they are lost. */
  #isUnconfirmed = false;

  /** Without a cursor, delivery starts at the first change that arrives. */
  constructor(conversation: string, cursor?: Cursor) {
    this.#conversation = conversation;
    this.#traits = traitsOf(conversation);
    this.#at = { ...cursor };
    this.#bySeq = cursor !== undefined && cursor.ver === undefined;
  }

  get cursor(): Cursor | undefined {
    const { seq } = this.#at;
    return seq === undefined ? undefined : { ...this.#at, seq };
  }

  get isWhole(): boolean {
    return this.#repair === "whole";
  }

  get wantsSync(): boolean {
    return this.#repair === "wanted";
  }

  /** Takes a change as it arrived, and yields those that may be delivered now. */
  *take(change: Change): Generator<ClientEvent> {
    const { ver, epoch } = change.payload;
    if (this.#provesFork(change)) {
      if (!this.#probe?.forked) this.interrupt(true);
    } else if (!this.#isDelivered(change)) {
      this.#held.add(change);
    } else if (this.#probe && change.type === "message") {
      const { seq } = change.payload;
      if (seq > (this.#probe.shared?.seq ?? 0)) this.#probe.shared = { seq, ver, epoch };
    }
    if (this.#probe) return;
    yield* this.#release(this.isWhole && (this.#traits.maySkip || this.#at.ver === undefined));
    if (this.#held.first && this.isWhole) this.#repair = "wanted";
  }

  /** Changes were missed, or dropped for lack of room. An answer under way no longer counts. */
  interrupt(forked: boolean = this.#probe?.forked ?? false): void {
    const { seq = 0, epoch } = this.#at;
    if (forked || (this.#traits.mayFork && seq > 0 && epoch !== undefined)) {
      this.#probe = { afterSeq: Math.max(seq - 1, 0), forked };
    }
    this.#held.clear();
    this.#repair = this.isWhole || this.wantsSync ? "wanted" : "stale";
  }

  /** The session or its `sync` failed: no answer will come. */
  unanswered(): void {
    this.interrupt();
    this.#repair = "wanted";
  }

  /** What to ask the edge. It counts as asked. */
  ask(): Question {
    const { seq = 0, ver = 0 } = this.#at;
    this.#repair = "asked";
    if (this.#held.overflowed) this.#held.clear();
    if (this.#probe) return { by: "seq", after: this.#probe.afterSeq };
    return this.#bySeq ? { by: "seq", after: seq } : { by: "ver", after: ver };
  }

  /** `sync.reset`: the edge does not send so many changes. The messages are asked for by `seq`. */
  *reset(head: Head): Generator<ClientEvent> {
    this.#at.seq ??= head.seq;
    this.#bySeq = true;
    if (this.#repair === "asked") this.#repair = "stale";
    yield { type: "outdated", conversation: this.#conversation };
  }

  /** `sync.done`: the edge has sent what was asked for, up to `head`. */
  *answered(head: Head): Generator<ClientEvent> {
    const counts = this.#repair === "asked";
    this.#repair = "wanted";
    if (counts) yield* this.#probe ? this.#probed(this.#probe, head) : this.#repaired(head);
  }

  *#repaired(head: Head): Generator<ClientEvent> {
    yield* this.#release(true);
    if (this.#held.overflowed) return;
    this.#at.seq ??= head.seq;
    // A message that is still missing may lie before the cursor's `ver`.
    this.#bySeq = this.#at.seq < head.seq || this.#held.first !== undefined;
    if (this.#bySeq) return;
    this.#at.ver = Math.max(this.#at.ver ?? 0, head.ver);
    this.#repair = "whole";
  }

  *#probed(probe: Probe, head: Head): Generator<ClientEvent> {
    const { seq = 0 } = this.#at;
    if (!probe.shared && probe.afterSeq > 0) {
      const twiceAsFar = seq - 2 * (seq - probe.afterSeq);
      probe.afterSeq = Math.max(Math.min(twiceAsFar, head.seq - 1), 0);
      return;
    }
    this.#probe = undefined;
    const shared = probe.shared ?? { seq: 0 };
    this.#isUnconfirmed = !probe.forked && shared.seq < seq;
    if (probe.forked) return yield* this.#rewind(shared);
    // They come again, and are judged then.
    if (this.#isUnconfirmed) this.#held.clear();
    yield* this.#release(false);
    // The probe has brought the missed messages. Often nothing else has changed.
    if ((this.#at.ver ?? 0) >= head.ver) yield* this.#repaired(head);
  }

  *#rewind(shared: Cursor): Generator<ClientEvent> {
    const conversation = this.#conversation;
    const lostMessages = shared.seq < (this.#at.seq ?? 0);
    this.#at = shared;
    this.#bySeq = shared.ver === undefined;
    this.#held.clear();
    if (lostMessages) yield { type: "rewound", conversation, seq: shared.seq };
    // Edits of the shared messages may be lost too.
    yield { type: "outdated", conversation };
  }

  /** `maySkip`: the edge has left out nothing that this user is told of. */
  *#release(maySkip: boolean): Generator<Change> {
    for (
      let next = this.#held.first;
      next && this.#isNext(next, maySkip);
      next = this.#held.first
    ) {
      this.#held.shift();
      this.#isUnconfirmed = false;
      if (next.type === "message") this.#at.seq = next.payload.seq;
      this.#at.ver = Math.max(this.#at.ver ?? 0, next.payload.ver);
      this.#at.epoch = Math.max(this.#at.epoch ?? 0, next.payload.epoch);
      yield next;
    }
  }

  #isNext(change: Change, maySkip: boolean): boolean {
    const { seq, ver = 0 } = this.#at;
    const followsByVer = maySkip || change.payload.ver <= ver + 1;
    if (change.type !== "message") return followsByVer;
    const followsBySeq = seq === undefined || change.payload.seq <= seq + 1;
    return followsBySeq && (followsByVer || this.#bySeq);
  }

  #isDelivered({ type, payload }: Change): boolean {
    const { seq = 0, ver = 0 } = this.#at;
    return type === "message" ? payload.seq <= seq : payload.ver <= ver;
  }

  /** Whether the change stands in the place of one that was delivered under a lower epoch. */
  #provesFork(change: Change): boolean {
    const { ver = 0, epoch = Infinity } = this.#at;
    const isTaken = this.#isUnconfirmed || this.#isDelivered(change) || change.payload.ver <= ver;
    return this.#traits.mayFork && change.payload.epoch > epoch && isTaken;
  }
}
