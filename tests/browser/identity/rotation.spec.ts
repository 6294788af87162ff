// Tests that an edge picks up the key rotations of a real identity provider while sessions are
// open.

import { randomUUID } from "node:crypto";
import { expect, test } from "@playwright/test";
import { WebSocket } from "ws";
import { Mesh } from "../support/mesh.ts";
import { Provider } from "../support/provider.ts";

const COOLDOWN_MS = 30_000;

let provider: Provider;
let mesh: Mesh;

test.afterEach(async () => {
  provider.stop();
  await mesh.stop();
});

const edge = () => mesh.regions[0]?.edge;
const bearer = (token: string) => ({ headers: { authorization: `Bearer ${token}` } });

async function status(token: string): Promise<number> {
  const response = await fetch(`${edge()}/v1/limits`, bearer(token));
  await response.text();
  return response.status;
}

/** Opens a session that records the types of the frames it receives, followed by its close code. */
async function session(token: string) {
  const socket = new WebSocket(`${edge()}/v1/stream`, "hearth.v1", bearer(token));
  const received: unknown[] = [];
  socket.on("message", (text) => received.push(JSON.parse(String(text)).type));
  socket.on("close", (code) => received.push(code));
  const waitFor = (expected: unknown) => expect.poll(() => received).toContain(expected);
  await waitFor("hello");
  const send = (type: string, payload = {}) => socket.send(JSON.stringify({ type, payload }));
  return { send, waitFor };
}

function withUnknownKid(token: string): string {
  const header = JSON.stringify({ alg: "ES256", kid: randomUUID() });
  return Buffer.from(header).toString("base64url") + token.slice(token.indexOf("."));
}

test("renewed sessions survive a key rotation, and withdrawing a key closes the others", async () => {
  provider = await Provider.start();
  mesh = await Mesh.up({ world: provider.world("one-region") });
  const first = await provider.token();
  await expect.poll(() => status(first)).toBe(200);
  const [renewing, stale] = [await session(first), await session(first)];

  const [since, fetchesBefore] = [performance.now(), provider.keyFetches];
  provider.rotate({ keep: 1 });
  renewing.send("token.renew", { token: await provider.token() });
  await renewing.waitFor("token.renewed");
  stale.send("ping");
  await stale.waitFor("pong");

  provider.rotate({ keep: 1 });
  const flood = async () => {
    for (let n = 0; n < 10; n += 1) expect(await status(withUnknownKid(first))).not.toBe(200);
    return status(first);
  };
  await expect.poll(flood, { timeout: 4 * COOLDOWN_MS }).toBe(401);
  await stale.waitFor(4001);
  renewing.send("ping");
  await renewing.waitFor("pong");
  const allowed = Math.ceil((performance.now() - since) / COOLDOWN_MS);
  expect(provider.keyFetches - fetchesBefore).toBeLessThanOrEqual(allowed);
});

test("an edge starts while its provider is down, and responds with 503 until it is back", async () => {
  provider = await Provider.start();
  const token = await provider.token();
  provider.isDown = true;
  mesh = await Mesh.up({ world: provider.world("one-region") });
  expect(await status(token)).toBe(503);
  provider.isDown = false;
  await expect.poll(() => status(token), { timeout: 4 * COOLDOWN_MS }).toBe(200);
  provider.isDown = true;
  expect(await status(token)).toBe(200);
});
