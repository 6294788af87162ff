import { expect, test } from "vitest";
import { Presence } from "../src/core/presence.ts";
import { Receipts } from "../src/core/receipts.ts";
import { Typing } from "../src/core/typing.ts";

test("only the highest receipt in each second is sent, and read implies delivered", () => {
  const receipts = new Receipts();
  receipts.add("a", "read", 1);
  expect(receipts.due(0)).toHaveLength(1);
  for (const seq of [2, 5, 3]) receipts.add("a", "read", seq);
  receipts.add("a", "delivered", 5);
  expect(receipts.due(999)).toEqual([]);
  expect(receipts.due(1_000)).toMatchObject([{ payload: { kind: "read", seq: 5 } }]);
});

test("a repeated read receipt is sent again", () => {
  const receipts = new Receipts();
  for (const now of [0, 1_000]) {
    receipts.add("a", "read", 7);
    expect(receipts.due(now)).toMatchObject([{ payload: { kind: "read", seq: 7 } }]);
  }
});

test("read receipts from before a conversation was marked as unread are not sent", () => {
  const receipts = new Receipts();
  receipts.add("sent", "read", 1);
  receipts.due(0);
  receipts.add("waiting", "read", 1);
  for (const conversation of ["sent", "waiting"]) receipts.onMarkedUnread(conversation);
  receipts.onDisconnect(500);
  expect(receipts.due(5_000)).toEqual([]);
});

test("the next session resends only the receipts that may have been lost", () => {
  const receipts = new Receipts();
  receipts.add("old", "read", 1);
  receipts.due(0);
  receipts.add("recent", "read", 1);
  receipts.due(50_000);
  receipts.onDisconnect(51_000);
  expect(receipts.due(900_000)).toMatchObject([{ conversation_id: "recent" }]);
});

test("the next session sends the user's own presence first, then the current watches", () => {
  const presence = new Presence();
  presence.watch(["ann", "bob"]);
  presence.set("invisible");
  expect([[...presence.due()].length, [...presence.due()].length]).toEqual([2, 0]);
  presence.onDisconnect();
  presence.unwatch(["bob"]);
  expect([...presence.due()]).toEqual([
    { type: "presence.set", payload: { state: "invisible" } },
    { type: "presence.unwatch", payload: { user_ids: ["bob"] } },
    { type: "presence.watch", payload: { user_ids: ["ann"] } },
  ]);
});

test("after a rewind, lower numbers get receipts again", () => {
  const receipts = new Receipts();
  receipts.add("a", "read", 9);
  receipts.due(0);
  receipts.rewind("a", 4);
  receipts.add("a", "read", 5);
  expect(receipts.due(1_000)).toMatchObject([{ payload: { seq: 5 } }]);
});

test("typing starts and stops once in each conversation", () => {
  const typing = new Typing();
  for (const active of [true, false]) {
    expect([..."aba"].map((id) => typing.shouldSend(id, active, 0))).toEqual([true, true, false]);
  }
});
