// The driver for Node, Deno and Bun: `process.js FOLDER [SDK]`. Outboxes are stored in FOLDER. SDK
// is the path of a mutant's bundle.

import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { createInterface } from "node:readline";
import { driver } from "./commands.js";

const [root, sdk = "@hearth/client"] = process.argv.slice(2);

/** Stores each outbox entry in its own file. */
function storeOf(user) {
  const path = (id = "") => join(root, user, id);
  mkdirSync(path(), { recursive: true });
  return {
    load: async () => readdirSync(path()).map((id) => JSON.parse(readFileSync(path(id), "utf8"))),
    put: async (entry) => writeFileSync(path(entry.id), JSON.stringify(entry)),
    delete: async (id) => rmSync(path(id)),
  };
}

const report = (event) => process.stdout.write(`${JSON.stringify(event)}\n`);
const { Client } = await import(sdk);
const { WebSocket } = globalThis.WebSocket ? globalThis : await import("ws");
const run = driver({ Client, WebSocket, storeOf, report });
report({ event: "started" });
for await (const line of createInterface({ input: process.stdin })) await run(JSON.parse(line));
// Exit without closing the client, to simulate a crash.
process.exit();
