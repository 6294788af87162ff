import { expect, test } from "vitest";
import { Emitter } from "../src/emitter.ts";
import { MemoryStore } from "../src/index.ts";
import { withDefaults } from "../src/options.ts";
import { Sends } from "../src/sends.ts";

test.each([
  ["demo", "ann", ["old"]],
  ["demo", "bob", []],
  ["other", "ann", []],
])("after a change of issuer, the outbox of %s/%s has %j", async (tenant, user, ids) => {
  const store = new MemoryStore();
  await store.put({
    id: "old",
    owner: { claims: "https://old.example//ann", tenant: "demo", user: "ann" },
    conversation: "cnv",
    type: "message.send",
    payload: { body: "Hello" },
    position: 1,
    queuedAtMs: 1,
    status: "queued",
  });
  const settings = withDefaults({ edges: ["http://edge"], token: () => "", owner: {}, store });
  const sends = new Sends(settings, new Emitter(10, () => {}));
  await sends.discard("none");
  sends.identify({ claims: "https://new.example//ann" });
  expect(sends.outbox.entries).toEqual([]);
  sends.identify({ tenant, user });
  expect(sends.outbox.entries.map(({ id }) => id)).toEqual(ids);
});

const BOB = { claims: "https://id.example//bob" };
const ANN = { claims: "https://id.example//ann" };

test.each([
  ["release 0.3.0", undefined, "ann", ANN, true],
  ["release 0.3.0", undefined, "ann", BOB, false],
  ["release 0.3.0", undefined, undefined, BOB, false],
  ["release 0.3.0", undefined, "shared", undefined, false],
  ["a client without a token", {}, "ann", ANN, true],
  ["a client without a token", {}, "ann", undefined, true],
  ["a client without a token", {}, "shared", BOB, false],
])("an entry of %s (%j) in store %s is shown to %j: %s", async (_, owner, account, next, isOwn) => {
  const store = Object.assign(new MemoryStore(), { account });
  const operation = { conversation: "cnv", type: "message.send", payload: { body: "Hi" } } as const;
  await store.put({ ...operation, id: "old", owner, position: 1, queuedAtMs: 1, status: "queued" });
  const settings = withDefaults({ edges: ["http://edge"], token: () => "", owner: {}, store });
  const sends = new Sends(settings, new Emitter(10, () => {}));
  await sends.discard("none");
  expect(sends.outbox.entries, "before the first token").toEqual([]);
  if (next) sends.identify(next);
  else sends.onNoToken();
  expect(sends.outbox.entries).toMatchObject(isOwn ? [{ id: "old", status: "queued" }] : []);
  expect(await store.load()).toHaveLength(1);
});
