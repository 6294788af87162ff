import { expect, test } from "vitest";
import { Syncs } from "../src/core/sync.ts";
import { Emitter } from "../src/emitter.ts";
import type { Listing } from "../src/index.ts";
import { CHANNEL, GROUP, historyOf, messages } from "./history.ts";

const HISTORY = historyOf(GROUP, messages(10));

function setUp(catchUpMessages?: number) {
  const emitter = new Emitter(100, () => {});
  const syncs = new Syncs(emitter, catchUpMessages);
  const list = (unknown: Record<string, number>, rest: Partial<Listing> = {}) => {
    const listing = { partial: false, pending: [], joined_seqs: {}, vers: {}, ...rest };
    syncs.done("#0", { heads: {}, vers: {}, unknown, listing }, 0);
  };
  const requests = (now = 0) =>
    [...syncs.due(now)].map((it) => it.type === "sync" && it.payload.after);
  return { emitter, syncs, list, requests };
}

function reconnected(heads: Record<string, number>, catchUpMessages?: number) {
  const client = setUp(catchUpMessages);
  client.list(heads);
  client.syncs.onDisconnect();
  return client;
}

test("a quiet conversation is caught up in full when its home responds", () => {
  const { list, requests } = reconnected({ [GROUP]: 7 });
  list({ [GROUP]: 0 }, { pending: [GROUP] });
  expect([requests(), requests(500), requests(501)]).toEqual([[], [{}], []]);
  list({ [GROUP]: 5_000 });
  expect([requests(), requests(1e9)]).toEqual([[{ [GROUP]: 7 }], []]);
});

test("a live message reveals the gap in a quiet conversation", () => {
  const { syncs, requests } = reconnected({ [GROUP]: 7 });
  for (const change of HISTORY.slice(9)) syncs.accept(change);
  expect(requests()).toEqual([{ [GROUP]: 7 }]);
});

test("a reset skips no message of a conversation that has delivered only an edit", () => {
  const { syncs, requests } = reconnected({ [GROUP]: 10 });
  for (const change of historyOf(GROUP, ["edited"], 1, HISTORY).slice(10)) syncs.accept(change);
  syncs.onDisconnect();
  syncs.open();
  syncs.reset(GROUP, { head_seq: 2_000, ver: 2_002 });
  syncs.done("#1", { heads: { [GROUP]: 2_000 }, vers: { [GROUP]: 2_002 } }, 0);
  expect(requests(200)).toEqual([{ [GROUP]: 10 }]);
});

test("a conversation joined during a disconnect starts at the join", () => {
  const { syncs, list, requests } = reconnected({});
  list({}, { partial: true });
  for (const change of HISTORY.slice(9)) syncs.accept(change);
  list({ [GROUP]: 10 }, { joined_seqs: { [GROUP]: 4 } });
  expect(requests()).toEqual([{ [GROUP]: 3 }]);
});

test("a first connection during a failover starts at its own time, also after a restart", () => {
  const first = setUp();
  first.syncs.onConnect(1_234);
  first.list({}, { partial: true });
  first.list({ [GROUP]: 0 }, { pending: [GROUP] });
  const { syncs, list, requests } = setUp();
  syncs.restore(first.syncs.position());
  syncs.onConnect(9_999);
  list({ [GROUP]: 9 });
  for (const change of HISTORY.slice(9)) syncs.accept(change);
  expect([requests(), syncs.lookup]).toEqual([[], { id: GROUP, atMs: 1_234 }]);
  syncs.onLookup(GROUP, 7);
  expect([requests(), syncs.lookup]).toEqual([[{ [GROUP]: 7 }], undefined]);
});

test("a reconnect requests only the changed conversations, within catchUpMessages", () => {
  const heads = Object.fromEntries(Array.from({ length: 10_000 }, (_, n) => [`cnv_${n}`, n % 2]));
  const { list, requests } = reconnected(heads, 100);
  list({ ...heads, cnv_1: 500 });
  expect(requests(1e9)).toEqual([{ cnv_1: 400 }]);
});

test("a stored position excludes unread messages, also after the reader has stopped", async () => {
  const { emitter, syncs } = reconnected({ [GROUP]: 7, [CHANNEL]: 2 });
  const events = emitter.read(syncs);
  for (const change of HISTORY.slice(7)) syncs.accept(change);
  await events.next();
  const stored = JSON.stringify(events.position());
  await events.return?.();
  expect(JSON.stringify(events.position())).toBe(stored);

  const next = setUp();
  next.syncs.restore(JSON.parse(stored));
  expect(next.syncs.cursor(GROUP)).toEqual({ seq: 8, ver: 9, epoch: 1 });
  next.list({ [CHANNEL]: 3 });
  expect(next.requests()).toEqual([{ [CHANNEL]: 2 }]);
});

test("a quiet conversation is requested after a restart only if its version has changed", () => {
  const first = setUp();
  const heads = { [GROUP]: 7, [CHANNEL]: 1 };
  first.list(heads, { vers: { [GROUP]: 8, [CHANNEL]: 2 } });
  const { syncs, list } = setUp();
  syncs.restore(first.syncs.position());
  list(heads, { vers: { [GROUP]: 9, [CHANNEL]: 2 } });
  const requests = [...syncs.due(0)].map((it) => it.type === "sync" && it.payload);
  expect(requests).toEqual([{ after: {}, after_ver: { [GROUP]: 8 } }]);
});
