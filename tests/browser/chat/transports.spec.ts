// Tests the SDK in Node against a real mesh, over each of its transports.

import { Client, type ClientEvent, type Options } from "@hearth/client";
import { expect } from "@playwright/test";
import WebSocket from "ws";
import { Mesh } from "../support/mesh.ts";
import { test } from "./support/stage.ts";
import { User } from "./support/user.ts";

const TRANSPORTS = ["websocket", "sse", "poll"] as const;
const clients: Client[] = [];
test.afterEach(() => Promise.all(clients.splice(0).map((client) => client.close())));

async function connect(user: User, options: Partial<Options> = {}) {
  const { token } = await user.http.post("/v1/dev/token", { body: { user: user.id } });
  const client = new Client({
    edges: [user.edge],
    token: () => token,
    discovery: "fallback",
    WebSocket,
    ...options,
  });
  clients.push(client);
  const [events, received] = [client.events(), [] as ClientEvent[]];
  void (async () => {
    for await (const event of events) received.push(event);
  })();
  await client.ready();
  const payloads = (type: string, id?: string) =>
    received.flatMap((event) => {
      const isElsewhere = id && "conversation" in event && event.conversation !== id;
      return event.type === type && "payload" in event && !isElsewhere ? [event.payload] : [];
    });
  const sees = (type: string, payload: Record<string, unknown>) =>
    expect.poll(() => payloads(type)).toContainEqual(expect.objectContaining(payload));
  return { client, events, payloads, sees };
}

async function createListedGroup(owner: User, member: User): Promise<string> {
  const id = await owner.createGroup("Quiet", [member]);
  await owner.post(id, "before the first run");
  await expect.poll(async () => JSON.stringify(await member.http.get("/v1/inbox"))).toContain(id);
  return id;
}

for (const transport of TRANSPORTS) {
  test(`every operation works over ${transport}`, async ({ chat }) => {
    const [host, guest] = [chat.user(`abe-${transport}`), chat.user(`bea-${transport}`)];
    const id = await createListedGroup(guest, host);
    await host.post(id, "shares my presence");
    const [abe, bea] = [await connect(host, { transports: [transport] }), await connect(guest)];
    abe.client.watchPresence([guest.id]);
    bea.client.watchPresence([host.id]);
    await abe.sees("presence", { state: "online" });
    await bea.sees("presence", { state: "online" });
    const presencesBefore = bea.payloads("presence").length;
    for (const [one, other] of [
      [abe, bea],
      [bea, abe],
    ] as const) {
      one.client.typing(id);
      await other.sees("typing", { state: "start" });
      const { seq } = await one.client.send(id, { body: "a\nb 🔥" }).acked;
      await other.sees("message", { seq, body: "a\nb 🔥" });
      other.client.read(id, seq);
      await one.sees("receipt", { seq, kind: "read" });
      await one.client.edit(id, seq, { body: "c" }).acked;
      for (const active of [true, false]) await one.client.react(id, seq, "#️⃣", active).acked;
      await other.sees("reaction", { seq, active: false });
      await one.client.delete(id, seq).acked;
      await other.sees("deleted", { seq });
      one.client.setPresence("dnd");
      await other.sees("presence", { state: "dnd" });
    }
    await expect(abe.client.delete(id, 99).acked).rejects.toMatchObject({ code: "not_found" });
    expect(abe.payloads("connected")).toHaveLength(1);
    expect(bea.payloads("presence").slice(presencesBefore)).toMatchObject([{ state: "dnd" }]);
  });

  test(`a stored position continues over ${transport}`, async ({ chat }) => {
    const [bot, user] = [chat.user(`cal-${transport}`), chat.user(`dot-${transport}`)];
    const [quiet, active] = [
      await createListedGroup(user, bot),
      await createListedGroup(user, bot),
    ];
    const first = await connect(bot, { transports: [transport] });
    const seq = await user.post(active, "live");
    await first.sees("message", { seq });
    await first.client.close();

    await user.http.delete("/v1/conversations/{id}/messages/{seq}", { path: { id: active, seq } });
    // More than one page of history, within the burst limit of each sender.
    const senders = [1, 2, 3, 4, 5].map((n) => chat.user(`${user.id}-${n}`));
    const id = await user.createGroup("Joined", senders);
    await user.post(id, "before the join");
    await user.http.post("/v1/groups/{id}/members", { path: { id }, body: { add: [bot.id] } });
    for (let n = 0; n < 42; n++) await Promise.all(senders.map((it) => it.post(id, "missed")));
    await user.post(quiet, "missed");

    const next = await connect(bot, { transports: [transport], position: first.events.position() });
    await next.sees("deleted", { seq });
    await expect.poll(() => next.payloads("message").length).toBe(211);
    expect(next.payloads("message", quiet)).toMatchObject([{ seq: 2 }]);
    expect(next.payloads("message", id)).toMatchObject(
      Array.from({ length: 210 }, (_, n) => ({ seq: n + 2 })),
    );
  });
}

test("the client polls if a proxy stalls both the upgrade and the event stream", async ({
  chat,
}) => {
  const { client } = await connect(chat.user("eli"), {
    dialTimeoutMs: 1_500,
    WebSocket: class {
      close() {}
    },
    fetch: async (url, init) =>
      String(url).includes("/v1/events") ? new Response(new ReadableStream()) : fetch(url, init),
  });
  expect(client.state.transport).toBe("poll");
});

test("a quiet conversation loses no message when the client's region is killed", async () => {
  const mesh = await Mesh.up();
  try {
    const user = (id: string, region: string) => new User(id, mesh.region(region).edge);
    const [bot, writer] = [user("fay", "eu-west"), user("gus", "us-east")];
    const groups = [
      await createListedGroup(writer, bot),
      await createListedGroup(user("gus", "eu-west"), bot),
    ];
    const edges = [bot.edge, writer.edge];
    const bots = await Promise.all(
      TRANSPORTS.map((it) => connect(bot, { edges, transports: [it] })),
    );
    await mesh.run("region", "kill", "eu-west");
    // This client has no position, and may connect before the takeover.
    bots.push(await connect(user(bot.id, "us-east")));
    for (const id of groups) await writer.post(id, "after the kill");
    for (const { payloads } of bots) {
      await expect.poll(() => payloads("message")).toMatchObject([{ seq: 2 }, { seq: 2 }]);
    }
  } finally {
    await mesh.stop();
  }
});
