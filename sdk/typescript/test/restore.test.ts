import { expect, test } from "vitest";
import { lastShared } from "../src/core/restore.ts";
import { Syncs } from "../src/core/sync.ts";
import type { Change, ClientEvent } from "../src/events.ts";
import { CHANNEL, GROUP, historyOf, messages } from "./history.ts";

const ERA_1 = 2 ** 21 + 1;
const kept = historyOf(GROUP, messages(5));
const restored = historyOf(GROUP, messages(7), ERA_1, kept);

function reader(history: Change[]) {
  const all = history.flatMap((change) => (change.type === "message" ? change.payload : []));
  return async (after: number) => ({ messages: all.slice(after, after + 1), head_seq: all.length });
}

test("the fork is found from every position, whether or not the new history has passed it", async () => {
  const restore = { era: 2, shared_until_ms: null };
  for (let seq = 0; seq < 15; seq++) {
    expect(await lastShared(seq, 0, restore, reader(kept))).toBe(Math.min(seq, 5));
    expect(await lastShared(seq, 0, restore, reader(restored))).toBe(Math.min(seq, 5));
    expect(await lastShared(seq, 1, restore, reader(restored))).toBe(Math.min(seq, 12));
  }
  // Era 1 began with an older backup, so its clients have other messages at these positions.
  expect(await lastShared(4, 1, { era: 2, shared_until_ms: 0 }, reader(kept))).toBe(0);
});

test("after a restore nothing is delivered until the fork is known, also across a restart", () => {
  const first = new Syncs({ emit() {}, hasCapacity: true });
  expect(first.enter(0)).toBe(false);
  first.follow(GROUP, { seq: 12, ver: 13, epoch: 1 });
  first.follow(CHANNEL, { seq: 1 });
  expect(first.enter(1)).toBe(true);

  const events: ClientEvent[] = [];
  const syncs = new Syncs({ emit: (event) => events.push(event), hasCapacity: true });
  syncs.restore(JSON.parse(JSON.stringify(first.position())));
  expect(syncs.enter(1)).toBe(false);
  syncs.open();
  syncs.done(
    "#1",
    {
      heads: {},
      vers: {},
      unknown: { [GROUP]: 12 },
      listing: { joined_seqs: {}, vers: {}, partial: false, pending: [] },
    },
    0,
  );
  for (const change of restored) syncs.accept(change);
  expect(syncs.lookup).toMatchObject({ id: GROUP, seq: 12, era: 0 });
  syncs.onLookup(GROUP, 5);
  expect(syncs.lookup).toMatchObject({ id: CHANNEL });
  syncs.onLookup(CHANNEL);
  expect([...syncs.due(0)]).toMatchObject([{ payload: { after: { [GROUP]: 5 }, era: 1 } }]);
  expect(events).toEqual([
    { type: "listed" },
    { type: "rewound", conversation: GROUP, seq: 5 },
    { type: "outdated", conversation: GROUP },
    { type: "left", conversation: CHANNEL },
  ]);
});

test("a restore is detected although the first hello had no era", () => {
  const syncs = new Syncs({ emit() {}, hasCapacity: true });
  syncs.open();
  const listing = { joined_seqs: {}, vers: {}, partial: false, pending: [] };
  syncs.done("#1", { heads: {}, vers: {}, unknown: { [GROUP]: 12 }, listing }, 0);
  expect(syncs.enter(1)).toBe(true);
});
