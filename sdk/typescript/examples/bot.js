// A bot that answers `!echo TEXT` in every conversation it is added to, including messages that were
// sent while it was not running.
//
// `EDGE=URL TOKEN=BOT-TOKEN node bot.js`. It stores its position in the file POSITION_FILE, by
// default `bot-position.json`. See "Bots" in the README.
// List several edges, separated by commas, so that it can start while one of them is down.

import { existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import process from "node:process";
import { Client } from "@hearth/client";

const { EDGE, TOKEN, POSITION_FILE = "bot-position.json" } = process.env;
// Node 20 has no WebSocket. Without the `ws` package, the client uses server-sent events there.
const { WebSocket } = await import("ws").catch(() => globalThis);
const position = existsSync(POSITION_FILE) ? JSON.parse(readFileSync(POSITION_FILE)) : undefined;
const client = new Client({ edges: EDGE.split(","), token: () => TOKEN, position, WebSocket });
client.on("connected", ({ payload }) => console.error(`connected to ${payload.region}`));
client.subscribe(({ phase, error }) => phase === "offline" && console.error(error.message));

const events = client.events();
for await (const event of events) {
  if (event.type === "message") await reply(event);
  else if (event.type !== "listed") continue;
  // Renaming is atomic, so a crash cannot leave half a file.
  const temporary = `${POSITION_FILE}.${process.pid}`;
  writeFileSync(temporary, JSON.stringify(events.position()));
  renameSync(temporary, POSITION_FILE);
}

async function reply({ conversation, payload }) {
  const [, body] = payload.body.match(/^!echo (.+)/s) ?? [];
  // Ignore bots, so that two bots cannot reply to each other forever.
  if (!body || payload.bot) return;
  // The id is derived from the message, so handling it again after a crash sends no second reply.
  const id = `re-${payload.message_id}`;
  try {
    await client.send(conversation, { body, reply_to: payload.seq }, { id }).acked;
  } catch (error) {
    if (error.code === "closed") throw error;
    console.error(`failed to reply: ${error.message}`);
    await client.discard(id);
  }
}
