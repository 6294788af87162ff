import fc from "fast-check";
import { expect, test } from "vitest";
import { BUFFERED_MAX } from "../src/core/changes.ts";
import { ChangeOrder, type Cursor, type SyncRequest } from "../src/core/order.ts";
import type { Change, ClientEvent } from "../src/events.ts";
import {
  CHANNEL,
  GROUP,
  headOf,
  historyOf,
  type Kind,
  messages,
  SINGLE_REGION_GROUP,
} from "./history.ts";

const RUNS = { numRuns: 500, seed: Number(process.env.HEARTH_SEED ?? 1) };
const kinds = (...choices: Kind[]) =>
  fc.array(fc.constantFrom(...choices), { maxLength: 24, size: "max" });
const isMessage = (event: ClientEvent) => event.type === "message";

/** A `ChangeOrder` and all events that it has delivered. */
class Reader {
  readonly order: ChangeOrder;
  readonly delivered: ClientEvent[] = [];
  readonly requests: SyncRequest[] = [];

  constructor(conversation: string, cursor: Cursor = { seq: 0, ver: 1 }) {
    this.order = new ChangeOrder(conversation, cursor);
  }

  accept(changes: Change[]) {
    for (const change of changes) this.delivered.push(...this.order.accept(change));
  }

  /**
   * Responds as specified in docs/reference/protocol.md until no request remains. `early` arrives
   * before each response.
   */
  repair(history: Change[], early: Change[] = []) {
    for (let rounds = 0; this.order.wantsSync; rounds++) {
      expect(rounds).toBeLessThan(12);
      const { by, after } = this.order.nextRequest();
      this.requests.push({ by, after });
      this.accept(early);
      if (by === "seq") this.accept(history.filter(isMessage).slice(after));
      else this.accept(history.filter(({ payload }) => payload.ver > after));
      this.delivered.push(...this.order.onSyncDone(headOf(history)));
    }
  }

  reconnect(history: Change[], early: Change[] = []) {
    this.order.onSyncFailed();
    this.repair(history, early);
  }

  /** The messages that an application would show after handling `rewound`. */
  get timeline() {
    const timeline: ClientEvent[] = [];
    for (const event of this.delivered) {
      if (event.type === "rewound") timeline.length = event.seq;
      if (isMessage(event)) timeline.push(event);
    }
    return timeline;
  }
}

test.each([GROUP, SINGLE_REGION_GROUP])(
  "lost, repeated and shuffled frames of %s come out in order",
  (id) => {
    const arrivals = fc.array(fc.oneof(fc.nat(24), fc.constant("reconnect" as const)), {
      maxLength: 60,
      size: "max",
    });
    const property = fc.property(kinds("message", "edited"), arrivals, (kinds, arrivals) => {
      const [history, reader] = [historyOf(id, kinds), new Reader(id)];
      for (const [step, arrival] of arrivals.entries()) {
        if (arrival === "reconnect") reader.order.onSyncFailed();
        else reader.accept(history.slice(arrival, arrival + 1));
        if (step === 30) reader.repair(history);
      }
      reader.reconnect(history);
      expect(reader.delivered).toEqual(history);
    });
    fc.assert(property, RUNS);
  },
);

test("a gap in a channel's ver needs no sync, and no live change overtakes a missed one", () => {
  const property = fc.property(kinds("message", "edited", "hidden"), fc.nat(12), (kinds, live) => {
    const [history, reader] = [historyOf(CHANNEL, kinds), new Reader(CHANNEL)];
    reader.accept(history.slice(0, live));
    expect(reader.order.isCaughtUp).toBe(true);
    reader.reconnect(history, history.slice(-2));
    expect(reader.delivered).toEqual(history);
  });
  fc.assert(property, RUNS);
});

test("after a fork the timeline is the new history, regardless of when the client reconnects", () => {
  const [id, part] = [SINGLE_REGION_GROUP, kinds("message", "edited")];
  const property = fc.property(part, part, part, fc.nat(25), (kept, lost, added, missed) => {
    const shared = historyOf(id, kept);
    const forked = historyOf(id, [...added, "message"], 2, shared);
    const reader = new Reader(id);
    reader.accept(historyOf(id, lost, 1, shared));
    reader.reconnect(forked.slice(0, shared.length + missed));
    for (let next = shared.length + missed; next < forked.length; next++) {
      reader.accept(forked.slice(next, next + 1));
      reader.repair(forked.slice(0, next + 1));
    }
    expect(reader.timeline).toEqual(forked.filter(isMessage));
    const delivered = reader.delivered.filter(isMessage);
    expect(new Set(delivered).size).toBe(delivered.length);
  });
  fc.assert(property, RUNS);
});

test("a takeover that lost nothing needs one request and rewinds nothing", () => {
  const before = historyOf(SINGLE_REGION_GROUP, messages(5));
  const after = historyOf(SINGLE_REGION_GROUP, messages(2), 2, before);
  const reader = new Reader(SINGLE_REGION_GROUP);
  reader.accept(before);
  reader.reconnect(after);
  expect(reader.delivered).toEqual(after);
  expect(reader.requests).toEqual([{ by: "seq", after: 4 }]);
});

test.each<Kind[]>([["edited"], ["edited", "message"]])(
  "a replaced edit is detected (%#)",
  (...added) => {
    const shared = historyOf(SINGLE_REGION_GROUP, messages(1));
    const forked = historyOf(SINGLE_REGION_GROUP, added, 2, shared);
    const reader = new Reader(SINGLE_REGION_GROUP);
    reader.accept(historyOf(SINGLE_REGION_GROUP, ["edited"], 1, shared));
    reader.reconnect(forked);
    const outdated = { type: "outdated", conversation: SINGLE_REGION_GROUP };
    expect(reader.delivered.slice(2)).toEqual([outdated, ...forked.slice(1)]);
  },
);

test("an edit in a new epoch does not hide the loss of the last message", () => {
  const shared = historyOf(SINGLE_REGION_GROUP, messages(1));
  const reader = new Reader(SINGLE_REGION_GROUP);
  reader.accept(historyOf(SINGLE_REGION_GROUP, messages(1), 1, shared));
  reader.reconnect(historyOf(SINGLE_REGION_GROUP, ["edited", "edited"], 2, shared));
  expect(reader.timeline).toEqual(shared);
});

test("a lagging edge causes no duplicates", () => {
  const history = historyOf(SINGLE_REGION_GROUP, messages(6));
  const reader = new Reader(SINGLE_REGION_GROUP);
  reader.accept(history.slice(0, 5));
  reader.reconnect(history.slice(0, 2));
  reader.accept(history.slice(2));
  expect(reader.delivered).toEqual(history);
});

test("changes that did not fit in the buffer are requested again", () => {
  const history = historyOf(CHANNEL, ["hidden", ...Array(BUFFERED_MAX + 10).fill("edited")]);
  const reader = new Reader(CHANNEL);
  reader.reconnect(history);
  expect(reader.requests).toHaveLength(2);
  expect(reader.delivered).toEqual(history);
});

test("a cursor whose ver is ahead of its seq still gets every message", () => {
  const history = historyOf(GROUP, messages(5));
  const reader = new Reader(GROUP, { seq: 2, ver: 5 });
  reader.reconnect(history);
  expect(reader.delivered).toEqual(history.slice(2));
});

test("the cursor is never ahead of the event that is being delivered", () => {
  const [first, ...rest] = historyOf(GROUP, messages(3)) as [Change, ...Change[]];
  const reader = new Reader(GROUP);
  reader.accept(rest);
  expect(Array.from(reader.order.accept(first), () => reader.order.cursor?.seq)).toEqual([1, 2, 3]);
});
