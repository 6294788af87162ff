// Tests the path of an encrypted message from the outbox to a real mesh.

import { Client } from "@hearth/client";
import { expect } from "@playwright/test";
import { test } from "./devices.ts";

test("a send is one pipelined frame, and order holds through limits, refusals, reconnects and HTTP", async ({
  device,
}) => {
  const [ann, bob, cat] = await Promise.all([device("ann-1"), device("bob-1"), device("cat-1")]);
  const id = await ann.createGroup(bob);
  const texts: string[] = [];
  const send = (letters: string) => {
    texts.push(...letters);
    return Promise.all([...letters].map((text) => ann.send(id, text)));
  };
  await send("a");
  await ann.expectHistory(id, texts);
  // Only a background job may still read the log, and only once or twice.
  ann.transmitted.length = 0;
  const held: (() => void)[] = [];
  ann.interceptSend = (send) => held.push(send);
  const first = send("bcde");
  await expect.poll(() => held).toHaveLength(4);
  const second = send("fghi");
  await expect.poll(() => held).toHaveLength(8);
  ann.interceptSend = (send) => send();
  for (const release of held) release();
  await Promise.all([first, second]);
  expect(ann.frames("message.send")).toHaveLength(8);
  expect(
    ann.transmitted.filter((it) => it.startsWith("http") && it.includes(id)).length,
  ).toBeLessThanOrEqual(2);

  const faults: (typeof ann.interceptSend)[] = [
    (_, socket) => {
      const payload = { code: "rate_limited", message: "slow down", retry_after_ms: 1 };
      socket.emit(
        "message",
        JSON.stringify({ type: "error", re: ann.client.outbox[0]?.id, payload }),
      );
    },
    (send) => ann.changeMembers(id, [cat]).then(send),
    (_, socket) => socket.terminate(),
    (send, socket) => {
      send();
      socket.terminate();
    },
  ];
  // Each fault hits the first of three frames, so the other two try to overtake it.
  for (const fault of faults) {
    const pending = [fault];
    ann.interceptSend = (send, socket) => (pending.shift() ?? send)(send, socket);
    await send("jkl");
  }
  const large = ann.client.send(id, { body: "large", meta: "x".repeat(60_000) });
  const between = send("p");
  const malformed = ann.client.send(id, { attachments: [{ media_id: "plain" }] });
  await Promise.all([between, send("q")]);
  await expect(large.acked).rejects.toMatchObject({ code: "too_large" });
  await expect(malformed.acked).rejects.toMatchObject({ code: "bad_request" });
  await ann.stop();
  await ann.start({ transports: ["poll"] });
  await ann.changeMembers(id, [], [cat]);
  await send("mno");
  await expect.poll(() => bob.received.map(({ body }) => body)).toEqual(texts);
  await bob.send(id, "reply");
  await expect.poll(() => ann.received.at(-1)?.body).toBe("reply");
});

test("a client without encryption gives its transport no text and no receipt", async ({
  device,
}) => {
  const ann = await device("ann-1");
  const id = await ann.createGroup();
  const types: string[] = [];
  const plain = new Client({
    edges: [ann.edge],
    discovery: "off",
    token: () => ann.token(),
    intercept: (link) =>
      Object.assign(link, { send: (frame: { type: string }) => types.push(frame.type) }),
  });
  plain.read(id, 1);
  for (const { acked } of [plain.send(id, { body: "a" }), plain.edit(id, 1, { body: "b" })])
    await expect(acked).rejects.toMatchObject({ code: "bad_request" });
  await plain.close();
  expect(types).toContain("sync");
  expect(types.filter((type) => /^(message|receipt)/.test(type))).toEqual([]);
});

for (const hours of [2, -2]) {
  test(`devices whose clock is off by ${hours} hours create, join and send`, async ({ device }) => {
    const { now } = Date;
    const bob = await device("bob-1");
    Date.now = () => now() + hours * 3_600_000;
    try {
      const ann = await device("ann-1");
      const id = await ann.createGroup(bob);
      await ann.send(id, "created");
      const laptop = await device("ann-2");
      await ann.approve(laptop);
      await laptop.send(id, "joined");
      await expect.poll(() => bob.received.map(({ body }) => body)).toEqual(["created", "joined"]);
    } finally {
      Date.now = now;
    }
  });
}
