/** Tests the whole client without a reachable edge. tests/conformance tests it against a mesh. */

import { expect, onTestFinished, test } from "vitest";
import WebSocket from "ws";
import { Client, MemoryStore, type Options } from "../src/index.ts";
import { IndexedDbStore } from "../src/store/indexeddb.ts";
import { GROUP } from "./history.ts";

const HI = { body: "hi" };

function offline(options: Partial<Options> = {}) {
  const client = new Client({
    edges: ["http://127.0.0.1:1"],
    token: () => "token",
    WebSocket,
    ...options,
  });
  onTestFinished(() => client.close());
  return client;
}

test("the same id is queued once, and rejected if its content differs", async () => {
  const client = offline();
  const send = (body: string) => client.send(GROUP, { body }, { id: "one" }).queued;
  await Promise.all([send("hi"), send("hi")]);
  await expect(send("ho")).rejects.toMatchObject({ code: "client_msg_id_reused" });
  expect(client.outbox).toMatchObject([{ id: "one", payload: HI }]);
});

test("entries of every kind survive close, and precede those of the next run", async () => {
  const store = new MemoryStore();
  const first = offline({ store });
  const sent = [first.edit(GROUP, 1, HI), first.react(GROUP, 1, "👍"), first.delete(GROUP, 1)];
  await first.close();
  for (const { acked } of sent) await expect(acked).rejects.toMatchObject({ code: "closed" });
  const second = offline({ store });
  const last = second.send(GROUP, HI);
  await last.queued;
  expect(second.outbox).toMatchObject([...sent, last].map(({ id }) => ({ id })));
});

test("a failed entry from the previous run waits for a retry", async () => {
  const store = new MemoryStore();
  await offline({ store }).send(GROUP, HI, { id: "old" }).queued;
  for (const entry of await store.load()) await store.put({ ...entry, status: "failed" });
  const client = offline({ store });
  await client.send(GROUP, HI, { id: "new" }).queued;
  expect(client.outbox).toMatchObject([{ id: "old", status: "failed" }, { id: "new" }]);
  await client.retry("old")?.queued;
  expect(client.outbox).toMatchObject([{ id: "new" }, { id: "old", status: "queued" }]);
});

test("a full outbox rejects new entries, and cancel also removes an entry from the store", async () => {
  const store = new MemoryStore();
  const client = offline({ store, outboxMessages: 1 });
  const sent = client.send(GROUP, HI);
  await expect(client.send(GROUP, HI).queued).rejects.toMatchObject({ code: "outbox_full" });
  expect(await sent.cancel()).toBe(true);
  await expect(sent.acked).rejects.toMatchObject({ code: "cancelled" });
  expect([client.outbox, await store.load()]).toEqual([[], []]);
});

test("without IndexedDB the outbox continues in memory, and the state reports it", async () => {
  const client = offline({ store: new IndexedDbStore("ann") });
  await client.send(GROUP, HI).queued;
  expect([client.state.storeFailed, client.outbox.length]).toEqual([true, 1]);
});

test("a frame that would break every session is not queued", async () => {
  const client = offline();
  const deep = JSON.parse("[".repeat(40) + "]".repeat(40));
  for (const content of [{ body: "🔥".repeat(17_000) }, { ...HI, meta: deep }]) {
    await expect(client.send(GROUP, content).queued).rejects.toMatchObject({ code: "too_large" });
  }
  await expect(client.send(GROUP, HI, { id: "#1" }).acked).rejects.toHaveProperty(
    "code",
    "bad_request",
  );
  await client.send(GROUP, { body: "🔥🔥".slice(0, 3), meta: { "\ud83d": "\\ud83d" } }).queued;
  expect(client.outbox).toMatchObject([
    { payload: { body: "🔥\uFFFD", meta: { "\uFFFD": "\\ud83d" } } },
  ]);
});

test("the state becomes offline and then closed, which ends readers and rejects ready", async () => {
  const client = offline();
  const ready = client.ready().catch((error) => error.code);
  const phases = [];
  for await (const event of client.events()) {
    if (event.type === "state") phases.push(event.state.phase);
    await client.close();
  }
  expect([phases, await ready]).toEqual([["offline", "closed"], "closed"]);
});

test.each(["unauthenticated", "token_expired"])(
  "a reader throws after repeated %s",
  async (code) => {
    let now = 0;
    const fetch = async () => {
      now += 1_000;
      return Response.json({ code }, { status: 401 });
    };
    const read = async () => {
      for await (const _ of offline({ fetch, now: () => now, random: () => 0 }).events());
    };
    await expect(read()).rejects.toMatchObject({ code });
  },
);

test("a token that is not a valid header value is not retried forever", async () => {
  const ready = offline({ token: () => "eyJ…", random: () => 0 }).ready();
  await expect(ready).rejects.toMatchObject({ code: "unauthenticated" });
});
