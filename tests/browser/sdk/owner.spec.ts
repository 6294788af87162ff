// Tests that no store of the SDK serves anybody but its owner. These tests need no browser.

import { generateKeyPairSync, sign } from "node:crypto";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { Client, MemoryStore, type Options } from "@hearth/client";
import { EncryptedClient, MemoryKeyStore } from "@hearth/client/mls";
import { Chat } from "@hearth/client/state";
import { expect, test } from "@playwright/test";
import WebSocket from "ws";
import { Mesh, ROOT } from "../support/mesh.ts";

const ISSUER = "https://shop.example";
const OFFLINE = { edges: ["http://127.0.0.1:1"] };
const { publicKey, privateKey } = generateKeyPairSync("ed25519");
const clients: Client[] = [];
let mesh: Mesh;

/** One key serves both tenants, and a claim that the SDK does not know selects one. */
function tokenOf(sub: string, org = "demo"): string {
  const iat = Math.floor(Date.now() / 1_000);
  const signed = [{ alg: "EdDSA" }, { iss: ISSUER, aud: "hearth", sub, org, iat, exp: iat + 600 }]
    .map((part) => Buffer.from(JSON.stringify(part)).toString("base64url"))
    .join(".");
  return `${signed}.${sign(null, Buffer.from(signed), privateKey).toString("base64url")}`;
}

function optionsOf(user: string, org?: string): Options {
  return { edges: [mesh.region("eu-west").edge], token: () => tokenOf(user, org), WebSocket };
}

function kept<Kind extends Client>(client: Kind): Kind {
  clients.push(client);
  return client;
}

const connect = (user: string, options: Partial<Options> = {}, org?: string) =>
  kept(new Client({ ...optionsOf(user, org), ...options }));

async function createGroup(client: Client, members: string[] = []): Promise<string> {
  return (await client.http.post("/v1/groups", { body: { name: "Ours", members } }))
    .conversation_id;
}

test.beforeAll(async () => {
  const base = await readFile(join(ROOT, "topology/worlds/one-region.toml"), "utf8");
  const jwks = JSON.stringify({ keys: [publicKey.export({ format: "jwk" })] });
  const issuers = ["demo", "other"].map(
    (org) =>
      `[[issuer]]\nurl = "${ISSUER}"\ntenant = "${org}"\njwks = '${jwks}'\nrequire = { org = "${org}" }`,
  );
  const other = base.slice(base.lastIndexOf("[[tenant]]")).replace('"demo"', '"other"');
  mesh = await Mesh.up({ world: [base, other, ...issuers].join("\n") });
});
test.afterEach(() => Promise.all(clients.splice(0).map((client) => client.close())));
test.afterAll(() => mesh.stop());

test("a shared outbox shows and sends each entry only as its owner", async () => {
  const store = new MemoryStore();
  const first = connect("ann", { store });
  const id = await createGroup(first, ["bob"]);
  await first.ready();
  // One client has had a session, and the other only a token.
  await Promise.all([first.send(id, { body: "one" }).queued, first.close()]);
  const second = connect("ann", { store, ...OFFLINE });
  await second.send(id, { body: "two" }).queued;
  await expect.poll(() => second.outbox.length).toBe(2);
  await second.close();

  const bob = connect("bob", { store });
  const shown = new Set<unknown>();
  bob.on("outbox", ({ entry }) => shown.add(entry.id));
  const own = bob.send(id, { body: "Bob's" });
  await own.acked;
  expect([...shown]).toEqual([own.id]);
  await bob.close();

  const ann = connect("ann", { store });
  await ann.send(id, { body: "three" }).acked;
  const { messages } = await ann.conversation(id).history();
  const lines = messages.map(({ sender, body }) => `${sender}: ${body}`);
  expect(lines).toEqual(["bob: Bob's", "ann: one", "ann: two", "ann: three"]);
});

test("an entry of release 0.3.0 is shown and sent only from a store that names its user", async () => {
  const conversation = await createGroup(connect("cat"), ["dan"]);
  for (const [account, user, isSent] of [
    [undefined, "dan", false],
    ["demo/cat", "dan", false],
    ["demo/cat", "cat", true],
  ] as const) {
    const store = Object.assign(new MemoryStore(), { account });
    const operation = { conversation, type: "message.send", payload: { body: "old" } } as const;
    await store.put({ ...operation, id: "old", position: 1, queuedAtMs: 1, status: "queued" });
    const client = connect(user, { store });
    const shown = new Set<string>();
    client.on("outbox", ({ entry }) => shown.add(entry.id));
    await client.send(conversation, { body: "new" }).acked;
    expect(shown.has("old")).toBe(isSent);
    await expect.poll(() => store.load()).toHaveLength(isSent ? 0 : 1);
  }
  const { messages } = await connect("cat").conversation(conversation).history();
  expect(messages.map(({ body }) => body)).toEqual(["new", "new", "old", "new"]);
});

test("the same user id in another tenant gets no session, position, cache or keys", async () => {
  let org = "demo";
  const items = new Map<string, string>();
  const cache = {
    getItem: (key: string) => items.get(key),
    setItem: (key: string, value: string) => items.set(key, value),
    removeItem: (key: string) => items.delete(key),
  };
  const device = { device: "phone", keys: new MemoryKeyStore() };
  const token = () => tokenOf("eve", org);
  const eve = kept(new EncryptedClient({ ...optionsOf("eve"), ...device, token }));
  const [events, chat] = [eve.events(), new Chat(eve, { user: "eve", cache })];
  const id = await createGroup(eve);
  await eve.ready();
  await eve.encryption.account();
  chat.open(id).show();
  await eve.send(id, { body: "secret" }).acked;
  await expect.poll(() => items.get(`hearth/eve/${id}`)).toContain("secret");
  await expect.poll(() => items.get("hearth/eve/inbox")).toContain(id);
  chat.close();

  const rejected = { code: "unauthenticated" };
  org = "other";
  eve.background();
  eve.foreground();
  await expect.poll(() => eve.state).toMatchObject({ phase: "closed", error: rejected });
  await expect(createGroup(eve)).rejects.toMatchObject(rejected);
  const position = events.position();
  await expect(connect("eve", { position }, org).ready()).rejects.toMatchObject(rejected);

  for (const options of [optionsOf("eve", org), optionsOf("fay")]) {
    const other = kept(new EncryptedClient({ ...options, ...device }));
    await expect(other.encryption.account()).rejects.toMatchObject(rejected);
    await other.ready();
    await expect(other.encryption.search("a")).rejects.toMatchObject(rejected);
  }

  // Without a network, only the token shows that `user` is wrong.
  const copy = new Map(items);
  const offline = new Chat(connect("fay", OFFLINE), { user: "eve", cache });
  await offline.ready;
  expect(offline.inbox.sorted.value).toEqual([]);
  offline.close();
  for (const [key, value] of copy) items.set(key, value);
  const namesake = new Chat(connect("eve", {}, org), { user: "eve", cache });
  await expect.poll(() => [...items.values()].join()).not.toContain(id);
  namesake.close();
});
