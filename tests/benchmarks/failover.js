// Shows the loss of a region as two users in one city see it: `failover.js HEARTH CITY`. One sends
// and the other reads, both with the TypeScript SDK, while the home of their groups goes silent.
// Prints, for each message, when it was sent and how long its ack and its delivery took.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { Client } from "@hearth/client";
import WebSocket from "ws";

const HOME = "eu-west";
const INTERVAL_MS = 100;
/** The SDK keeps one message of a conversation in flight, so a single group would fall behind. */
const GROUPS = 10;
/** Long enough for the clients to move to their nearest edge. It is not reported. */
const WARM_UP_MS = 10_000;
const BEFORE_MS = 5_000;
const AFTER_MS = 40_000;
const TIMEOUT_MS = 180_000;

const [program, city] = process.argv.slice(2);
const data = mkdtempSync(join(tmpdir(), "failover-"));
const env = { ...process.env, HEARTH_DATA: data, HEARTH_WITNESS_DIR: data, HEARTH_LOG: "error" };
const hearth = (...args) => promisify(execFile)(program, args, { env });

/** Starts a mesh that ends with this process, and returns its edges. */
async function startMesh() {
  const args = ["up", "--json", "--supervised", "--wan", "--city", city];
  const mesh = spawn(program, args, { env, stdio: ["pipe", "pipe", "inherit"] });
  mesh.on("exit", () => assert.fail("the mesh has stopped"));
  const [ready] = await once(createInterface({ input: mesh.stdout }), "line");
  return JSON.parse(ready).regions.map((region) => region.edge);
}

async function connect(edges, user) {
  const token = (await hearth("token", "--user", user)).stdout.trim();
  const client = new Client({ edges, token: () => token, WebSocket });
  await client.ready();
  return client;
}

/** Returns each message's arrival time. Fails unless those of a group arrive once and in order. */
async function receive(client, count) {
  const times = [];
  let received = 0;
  for await (const event of client.events()) {
    if (event.type !== "message") continue;
    const n = Number(event.payload.body);
    assert(!times[n] && (n < GROUPS || times[n - GROUPS]), `${n} is repeated or out of order`);
    times[n] = performance.now();
    if (++received === count) return times;
  }
}

setTimeout(() => assert.fail("a message was not acknowledged or not delivered"), TIMEOUT_MS);
const edges = await startMesh();
const [sender, reader] = [await connect(edges, "sender"), await connect(edges, "reader")];
const groups = [];
while (groups.length < GROUPS) {
  const body = {
    name: "failover",
    members: ["reader"],
    home_region: HOME,
    durability: "multi-region",
  };
  const { conversation_id: id } = await sender.http.post("/v1/groups", { body });
  reader.follow(id, { seq: 0 });
  groups.push(id);
}

const count = (WARM_UP_MS + BEFORE_MS + AFTER_MS) / INTERVAL_MS;
const start = performance.now();
const due = (n) => start + n * INTERVAL_MS;
const send = async (_, n) => {
  await sleep(due(n) - performance.now());
  await sender.send(groups[n % GROUPS], { body: String(n) }).acked;
  return performance.now();
};
const [acked, delivered] = await Promise.all([
  Promise.all(Array.from({ length: count }, send)),
  receive(reader, count),
  sleep(WARM_UP_MS + BEFORE_MS).then(() => hearth("region", "kill", HOME, "--silent")),
]);

const messages = acked.map((at, n) => ({
  sent_s: (n * INTERVAL_MS - WARM_UP_MS - BEFORE_MS) / 1000,
  ack_ms: at - due(n),
  delivery_ms: delivered[n] - due(n),
}));
const result = JSON.stringify(messages.slice(WARM_UP_MS / INTERVAL_MS));
process.stdout.write(`${result}\n`, () => process.exit());
