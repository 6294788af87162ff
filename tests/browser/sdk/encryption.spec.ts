// Tests `@hearth/client/mls` against a real mesh. These tests need no browser.

import { Http, MemoryStore } from "@hearth/client";
import { isEncrypted, MemoryKeyStore } from "@hearth/client/mls";
import { expect } from "@playwright/test";
import { type Device, test } from "./devices.ts";

const BEFORE_JOINING = "not_for_device";

const isCommit = ({ method, url }: Request) => method === "POST" && /\/mls\?/.test(url);
const bodies = ({ received }: Device) => received.map(({ body, body_kind }) => body_kind ?? body);

test("messages, edits and files reach every device, and no plaintext is transmitted", async ({
  device,
}) => {
  const [ann, bob] = await Promise.all([device("ann-1"), device("bob-1", "us-east")]);
  const laptop = await device("ann-2");
  await ann.approve(laptop);
  const id = await ann.createGroup(bob);
  const body = { name: "Plain", members: [bob.user] };
  const plain = (await ann.http.post("/v1/groups", { body })).conversation_id;
  expect([id, plain].map(isEncrypted)).toEqual([true, false]);

  const file = await ann.encryption.upload(new File(["marker in a file"], "marker.txt"));
  const content = {
    body: "marker one",
    mentions: [bob.user],
    meta: { note: "marker" },
    attachments: [file],
  };
  await ann.client.send(id, content).acked;
  await expect.poll(() => bob.received).toMatchObject([{ ...content, sender: ann.user }]);
  await bob.send(id, "marker two");
  await ann.client.edit(id, 1, { body: "marker edited" }).acked;
  await bob.send(id, "marker regretted");
  await bob.client.delete(id, 3).acked;
  for (const each of [ann, laptop, bob])
    await each.expectHistory(id, ["marker edited", "marker two", "deleted"]);
  const found = await laptop.encryption.search("MARKER");
  expect(found.map(({ seq }) => seq)).toEqual([2, 1]);

  const [attachment] = (await bob.client.conversation(id).history()).messages[0]?.attachments ?? [];
  expect(attachment).toEqual(file);
  expect(Buffer.from(await bob.encryption.download(file)).toString()).toBe("marker in a file");
  const { url, name } = await bob.http.get("/v1/media/{id}", { path: { id: file.media_id } });
  expect(name + (await (await fetch(url ?? "")).text())).not.toContain("marker");
  const other = await ann.encryption.upload(new File(["another"], "other.txt"));
  await expect(bob.encryption.download({ ...file, media_id: other.media_id })).rejects.toThrow();

  const leaks = () =>
    [ann, laptop, bob].flatMap((it) => it.transmitted).filter((it) => it.includes("marker"));
  expect(leaks()).toEqual([]);
  await ann.send(plain, "marker as a control");
  expect(leaks()).toHaveLength(1);
});

test("a device that was offline for many epochs reads exactly what was sent to it", async ({
  device,
}) => {
  const [ann, bob] = [await device("ann-1"), await device("bob-1")];
  const guests = await Promise.all([..."cdefgh"].map((name) => device(`${name}-1`)));
  const id = await ann.createGroup(bob);
  await ann.send(id, "original");
  await expect.poll(() => bodies(bob)).toEqual(["original"]);
  const cursors = { [id]: { seq: 1, ver: 1 } };
  await bob.stop();
  await ann.send(id, "draft");

  // Members take turns to commit, so that the tree gets blank nodes and unmerged leaves.
  const present = new Set<Device>();
  const readable = new Map(guests.map((guest) => [guest, new Set<string>()]));
  const texts = ["original", "final"];
  for (const [round, index] of [0, 1, 2, 3, 4, 1, 3, 5, 0, 1, 4, 3, 2, 0, 4].entries()) {
    const guest = guests[index] as Device;
    if (present.delete(guest)) await ann.changeMembers(id, [], [guest]);
    else await ann.changeMembers(id, [guest]).then(() => present.add(guest));
    const senders = [ann, ...present].filter((it) => it !== guest);
    await senders[round % senders.length]?.send(id, `round ${round}`);
    texts.push(`round ${round}`);
    // The server keeps only the latest Welcome of a device.
    if (present.has(guest)) await guest.history(id);
    for (const member of present) readable.get(member)?.add(`round ${round}`);
  }
  await ann.client.edit(id, 2, { body: "final" }).acked;
  for (const member of present) readable.get(member)?.add("final");
  expect((await ann.group(id)).mls_epoch).toBeGreaterThanOrEqual(16);

  await bob.start({ cursors });
  await expect.poll(() => bodies(bob)).toEqual(texts);
  for (const guest of present) {
    const expected = texts.map((text) => (readable.get(guest)?.has(text) ? text : BEFORE_JOINING));
    await guest.expectHistory(id, expected);
  }
  expect(await ann.leaves(id)).toEqual([ann, bob, ...present].map(({ name }) => name).sort());
});

test("of two racing commits one wins, and a stale message is encrypted again", async ({
  device,
}) => {
  const [ann, bob, cat] = await Promise.all([device("ann-1"), device("bob-1"), device("cat-1")]);
  const created = ann.createGroup(bob);
  const rejected: string[] = [];
  let winner: Promise<unknown> | undefined;
  ann.intercept = async (request, send) => {
    if (!isCommit(request)) return send();
    winner ??= created.then((id) => bob.send(id, "bob's group"));
    await winner;
    const response = await send();
    if (!response.ok) rejected.push((await response.clone().json()).code);
    return response;
  };
  const id = await created;
  await ann.send(id, "ann's message");
  expect(rejected).toEqual(["mls_stale_epoch"]);

  let added: Promise<unknown> | undefined;
  ann.interceptSend = (send) => {
    added ??= ann.changeMembers(id, [cat]);
    return added.then(send);
  };
  await ann.send(id, "for cat too");
  expect(new Set(ann.frames("message.send").map((it) => it.ciphertext)).size).toBe(3);
  await bob.expectHistory(id, ["bob's group", "ann's message", "for cat too"]);
  await cat.expectHistory(id, [BEFORE_JOINING, BEFORE_JOINING, "for cat too"]);
});

test("a crash after any write to the key store loses and repeats nothing", async ({ device }) => {
  const [ann, bob, cat] = await Promise.all([device("ann-1"), device("bob-1"), device("cat-1")]);
  const id = await ann.createGroup(bob);
  await ann.changeMembers(id, [cat]);
  await ann.stop();
  const { keys } = ann;
  const store = new MemoryStore();
  const texts = ["one", "two", "three"];
  const offline = { store, edges: ["http://127.0.0.1:1"] };
  const queueing = ann.start(offline).catch(() => {});
  await expect.poll(() => ann.client.state.phase).not.toBe("closed");
  for (const body of texts) await ann.client.send(id, { body }).queued;
  await ann.stop();
  await queueing;

  // Each run makes one write and then stops, so it also loses the response to its last request.
  let crashes = 0;
  while ((await store.load()).length > 0) {
    let writes = 0;
    const crashing = Object.assign(new MemoryKeyStore(), {
      get: keys.get.bind(keys),
      keys: keys.keys.bind(keys),
      async write(changes: Map<string, string | undefined>) {
        if (++writes === 1) return keys.write(changes);
        if (writes === 2) await ann.stop();
        throw new Error("crashed");
      },
    });
    await ann.start({ store, keys: crashing }).catch(() => {});
    await expect.poll(async () => writes > 1 || (await store.load()).length === 0).toBe(true);
    // Work that is still in progress must not affect the next run.
    writes = Infinity;
    await ann.stop();
    expect(++crashes).toBeLessThan(40);
  }
  expect(crashes).toBeGreaterThan(texts.length);
  await ann.start();
  for (const each of [ann, bob, cat]) await each.expectHistory(id, texts);
  expect((await ann.group(id)).mls_epoch).toBe(1);
});

test("two clients that share a key store never use a key twice", async ({ device }) => {
  const [ann, bob] = [await device("ann-1"), await device("bob-1")];
  const id = await ann.createGroup(bob);
  const first = ann.client;
  const second = (await ann.start()).client;
  const texts = Array.from({ length: 10 }, (_, n) => `message ${n}`);
  await Promise.all(texts.map((body, n) => (n % 2 ? first : second).send(id, { body }).acked));
  await first.close();
  // A key that was used twice would decrypt only one of its messages.
  for (const each of [ann, bob])
    await expect.poll(async () => (await each.history(id)).sort()).toEqual(texts);
  expect(await second.send(id, { body: "again" }, { id: "same" }).acked).toMatchObject({ seq: 11 });
  const repeated = await second.send(id, { body: "again" }, { id: "same" }).acked;
  expect(repeated).toMatchObject({ seq: 11, duplicate: true });
});

test("a commit that the members cannot process leads to a new group", async ({ device }) => {
  const [ann, bob, cat] = await Promise.all([device("ann-1"), device("bob-1"), device("cat-1")]);
  const id = await ann.createGroup(bob, cat);
  await ann.send(id, "before");
  for (const each of [bob, cat]) await each.expectHistory(id, ["before"]);
  const dan = await device("dan-1");
  await Promise.all([bob.stop(), cat.stop(), dan.stop()]);
  // The last bytes are the membership tag, which only members can verify.
  ann.intercept = async (request, send) => {
    if (!isCommit(request)) return send();
    const body = await request.json();
    const commit = Buffer.from(body.commit, "base64");
    commit.fill(0, commit.length - 8);
    return fetch(
      new Request(request.url, {
        method: "POST",
        headers: request.headers,
        body: JSON.stringify({ ...body, commit: commit.toString("base64") }),
      }),
    );
  };
  await ann.changeMembers(id, [dan]);
  await ann.encryption.sync(id);
  ann.intercept = (_, send) => send();

  await Promise.all([bob.start(), cat.start()]);
  // A conversation without new messages is read only when it is used.
  await Promise.all([bob.encryption.sync(id), cat.encryption.sync(id)]);
  await expect.poll(async () => (await bob.group(id)).generation).toBe(1);
  await bob.send(id, "after");
  await dan.start();
  for (const each of [ann, bob, cat]) await each.expectHistory(id, ["before", "after"]);
  await dan.expectHistory(id, [BEFORE_JOINING, "after"]);
});

test("key packages are refilled, and the last-resort one serves several groups", async ({
  device,
}) => {
  const [ann, bob] = [await device("ann-1"), await device("bob-1")];
  const route = "/v1/devices/{device_id}/key-packages";
  const available = async () =>
    (await bob.http.get(route, { path: { device_id: bob.name } })).available;
  await bob.stop();
  // No other user can take all of them.
  for (let left = await available(); left > 0; left--)
    await bob.http.post("/v1/key-packages/claim", { body: { user_ids: [bob.user] } });
  expect(await available()).toBe(0);
  const ids = [await ann.createGroup(bob), await ann.createGroup(bob)];
  for (const id of ids) await ann.send(id, "hello");
  await bob.start();
  for (const id of ids) await bob.expectHistory(id, ["hello"]);
  expect(await available()).toBe(20);
});

test("a server cannot forge, move or reattribute a message", async ({ device }) => {
  const [ann, bob, cat] = await Promise.all([device("ann-1"), device("bob-1"), device("cat-1")]);
  const id = await ann.createGroup(bob, cat);
  await bob.stop();
  const texts = ["reattributed", "replaced", "renamed", "intact"];
  for (const text of texts) await ann.send(id, text);
  const forgeries = [
    { sender: cat.user },
    { ciphertext: undefined, body_kind: undefined, body: "forged" },
    { client_msg_id: "another" },
    { body: "forged", username: "forged", meta: "forged" },
  ];
  bob.intercept = async (request, send) => {
    if (!/\/(changes|messages)\?/.test(request.url)) return send();
    const page = await (await send()).json();
    const messages = page.messages ?? page.changes.map((it: { payload: object }) => it.payload);
    for (const message of messages)
      if (message.message_id) Object.assign(message, forgeries[message.seq - 1]);
    return Response.json(page);
  };
  await bob.start();
  await bob.expectHistory(id, ["not_authentic", "not_authentic", "not_authentic", "intact"]);
  expect(JSON.stringify(await bob.client.conversation(id).history())).not.toContain("forged");
});

test("a report with franking is accepted only with the real plaintext", async ({ device }) => {
  const [ann, bob] = [await device("ann-1"), await device("bob-1")];
  const id = await ann.createGroup(bob);
  const seq = await ann.send(id, "an insult");
  await bob.expectHistory(id, ["an insult"]);
  const { plaintext = "", key = "" } = (await bob.encryption.franking(id, seq)) ?? {};
  const report = (plaintext: string) =>
    bob.http.post("/v1/reports", {
      body: { conversation_id: id, seq, reason: "harassment", franking: { plaintext, key } },
    });
  const forged = btoa(atob(plaintext).replace("an insult", "a threat"));
  await expect(report(forged)).rejects.toMatchObject({ code: "bad_request" });
  await report(plaintext);
});

test("after a restore from backup, a device that is ahead of the server reads on", async ({
  device,
  mesh,
}) => {
  const [ann, bob, cat] = await Promise.all([device("ann-1"), device("bob-1"), device("cat-1")]);
  const id = await ann.createGroup(bob);
  await ann.send(id, "kept");
  await bob.expectHistory(id, ["kept"]);
  // In this conversation only a message is lost, and returns as it would after a failover.
  const { conversation_id: other } = await ann.http.post("/v1/groups", {
    body: { name: "Other", members: [bob.user], encryption: "mls", durability: "region" },
  });
  await ann.encryption.sync(other);
  await mesh.backUp();
  await ann.send(other, "recovered");
  await bob.expectHistory(other, ["recovered"]);
  const route = "/v1/conversations/{id}/messages";
  const [original] = (await ann.http.get(route, { path: { id: other } })).messages;
  await ann.changeMembers(id, [cat]);
  await ann.send(id, "lost");
  await bob.expectHistory(id, ["kept", "lost"]);
  await Promise.all([ann.stop(), bob.stop(), cat.stop()]);
  await mesh.restore();

  const asAfterFailover: typeof bob.intercept = async ({ url }, send) => {
    const response = await send();
    if (!url.includes(`${other}/mls?`)) return response;
    return new Response((await response.text()).replace('"needs_reset":true,', ""), response);
  };
  ann.intercept = bob.intercept = asAfterFailover;
  // Bob is still offline, in an epoch that the server has lost.
  await (await ann.start()).send(id, "new");
  await bob.start();
  for (const each of [ann, bob]) await each.expectHistory(id, ["kept", "new"]);
  await expect.poll(() => bob.encryption.search("lost")).toEqual([]);

  await bob.send(other, "meanwhile");
  await Promise.all([ann.stop(), bob.stop()]);
  // Only a salvage stores a message of an old epoch, so the responses show it in place of another.
  const http = new Http({ edges: [ann.edge], token: () => ann.token() });
  const current = (await http.get(route, { path: { id: other } })).messages[0]?.ciphertext ?? "";
  const standIn = `${current.slice(0, -12)}AAAAAAAA${current.slice(-4)}`;
  const { ciphertext, client_msg_id = "" } = original ?? {};
  const body = { conversation_id: other, client_msg_id, ciphertext: standIn };
  await http.post("/v1/messages", { body });
  const showing =
    (fields: string): typeof bob.intercept =>
    async ({ url }, send) => {
      const response = await send();
      if (!/\/(changes|messages)\?/.test(url)) return response;
      const text = (await response.text()).replace(`"${standIn}"`, `"${ciphertext}"${fields}`);
      return new Response(text, { status: response.status });
    };
  // It is a replay unless the server marks it as recovered, which the user then sees.
  ann.intercept = showing("");
  await (await ann.start()).expectHistory(other, ["meanwhile", "not_authentic"]);
  bob.intercept = showing(',"recovered":true');
  await (await bob.start()).expectHistory(other, ["meanwhile", "recovered"]);
});
