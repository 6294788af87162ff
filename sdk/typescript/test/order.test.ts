import fc from "fast-check";
import { expect, test } from "vitest";
import { HELD_MAX } from "../src/core/changes.ts";
import { type Cursor, Order, type Question } from "../src/core/order.ts";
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
const kinds = (...of: Kind[]) => fc.array(fc.constantFrom(...of), { maxLength: 24, size: "max" });
const isMessage = (event: ClientEvent) => event.type === "message";

/** An `Order` and all events that it has delivered. */
class Reader {
  readonly order: Order;
  readonly shown: ClientEvent[] = [];
  readonly asked: Question[] = [];

  constructor(conversation: string, cursor: Cursor = { seq: 0, ver: 1 }) {
    this.order = new Order(conversation, cursor);
  }

  take(changes: Change[]) {
    for (const change of changes) this.shown.push(...this.order.take(change));
  }

  /**
   * Responds as specified in docs/reference/protocol.md until no request remains. `early` arrives
   * before each response.
   */
  repair(history: Change[], early: Change[] = []) {
    for (let rounds = 0; this.order.wantsSync; rounds++) {
      expect(rounds).toBeLessThan(12);
      const { by, after } = this.order.ask();
      this.asked.push({ by, after });
      this.take(early);
      if (by === "seq") this.take(history.filter(isMessage).slice(after));
      else this.take(history.filter(({ payload }) => payload.ver > after));
      this.shown.push(...this.order.answered(headOf(history)));
    }
  }

  reconnect(history: Change[], early: Change[] = []) {
    this.order.unanswered();
    this.repair(history, early);
  }

  /** The messages that an application would show after handling `rewound`. */
  get timeline() {
    const timeline: ClientEvent[] = [];
    for (const event of this.shown) {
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
      for (const [turn, at] of arrivals.entries()) {
        if (at === "reconnect") reader.order.unanswered();
        else reader.take(history.slice(at, at + 1));
        if (turn === 30) reader.repair(history);
      }
      reader.reconnect(history);
      expect(reader.shown).toEqual(history);
    });
    fc.assert(property, RUNS);
  },
);

test("a gap in a channel's ver needs no sync, and no live change overtakes a missed one", () => {
  const property = fc.property(kinds("message", "edited", "hidden"), fc.nat(12), (kinds, live) => {
    const [history, reader] = [historyOf(CHANNEL, kinds), new Reader(CHANNEL)];
    reader.take(history.slice(0, live));
    expect(reader.order.isWhole).toBe(true);
    reader.reconnect(history, history.slice(-2));
    expect(reader.shown).toEqual(history);
  });
  fc.assert(property, RUNS);
});

test("after a fork the timeline is the new history, regardless of when the client reconnects", () => {
  const [id, part] = [SINGLE_REGION_GROUP, kinds("message", "edited")];
  const property = fc.property(part, part, part, fc.nat(25), (kept, lost, added, missed) => {
    const shared = historyOf(id, kept);
    const forked = historyOf(id, [...added, "message"], 2, shared);
    const reader = new Reader(id);
    reader.take(historyOf(id, lost, 1, shared));
    reader.reconnect(forked.slice(0, shared.length + missed));
    for (let next = shared.length + missed; next < forked.length; next++) {
      reader.take(forked.slice(next, next + 1));
      reader.repair(forked.slice(0, next + 1));
    }
    expect(reader.timeline).toEqual(forked.filter(isMessage));
    const shown = reader.shown.filter(isMessage);
    expect(new Set(shown).size).toBe(shown.length);
  });
  fc.assert(property, RUNS);
});

test("a takeover that lost nothing needs one request and rewinds nothing", () => {
  const before = historyOf(SINGLE_REGION_GROUP, messages(5));
  const after = historyOf(SINGLE_REGION_GROUP, messages(2), 2, before);
  const reader = new Reader(SINGLE_REGION_GROUP);
  reader.take(before);
  reader.reconnect(after);
  expect(reader.shown).toEqual(after);
  expect(reader.asked).toEqual([{ by: "seq", after: 4 }]);
});

test("an edit in a new epoch does not hide the loss of the last message", () => {
  const shared = historyOf(SINGLE_REGION_GROUP, messages(1));
  const reader = new Reader(SINGLE_REGION_GROUP);
  reader.take(historyOf(SINGLE_REGION_GROUP, messages(1), 1, shared));
  reader.reconnect(historyOf(SINGLE_REGION_GROUP, ["edited", "edited"], 2, shared));
  expect(reader.timeline).toEqual(shared);
});

test("a lagging edge causes no duplicates", () => {
  const history = historyOf(SINGLE_REGION_GROUP, messages(6));
  const reader = new Reader(SINGLE_REGION_GROUP);
  reader.take(history.slice(0, 5));
  reader.reconnect(history.slice(0, 2));
  reader.take(history.slice(2));
  expect(reader.shown).toEqual(history);
});

test("changes that did not fit in the buffer are requested again", () => {
  const history = historyOf(CHANNEL, ["hidden", ...Array(HELD_MAX + 10).fill("edited")]);
  const reader = new Reader(CHANNEL);
  reader.reconnect(history);
  expect(reader.asked).toHaveLength(2);
  expect(reader.shown).toEqual(history);
});

test("a cursor whose ver is ahead of its seq still gets every message", () => {
  const history = historyOf(GROUP, messages(5));
  const reader = new Reader(GROUP, { seq: 2, ver: 5 });
  reader.reconnect(history);
  expect(reader.shown).toEqual(history.slice(2));
});

test("the cursor is never ahead of the event that is being delivered", () => {
  const [first, ...rest] = historyOf(GROUP, messages(3)) as [Change, ...Change[]];
  const reader = new Reader(GROUP);
  reader.take(rest);
  expect(Array.from(reader.order.take(first), () => reader.order.cursor?.seq)).toEqual([1, 2, 3]);
});
