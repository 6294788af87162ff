// A bot that answers `!echo TEXT` in every conversation it is added to, including messages that were
// sent while it was not running.
//
// `EDGE=URL TOKEN=BOT-TOKEN node bot.js`. It stores its position in the file POSITION_FILE, by
// default `bot-position.json`. See "Bots" in the README.
// List several edges, separated by commas, so that it can start while one of them is down.

import { existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import process from "node:process";
import { Client } from "@hearth/client";

// Fewer than the outbox holds.
const REPLIES_MAX = 1_000;

const { EDGE, TOKEN, POSITION_FILE = "bot-position.json" } = process.env;
// Node 20 has no WebSocket. Without the `ws` package, the client uses server-sent events there.
const { WebSocket } = await import("ws").catch(() => globalThis);
let position = existsSync(POSITION_FILE) ? JSON.parse(readFileSync(POSITION_FILE)) : undefined;
const client = new Client({ edges: EDGE.split(","), token: () => TOKEN, position, WebSocket });
client.on("connected", ({ payload }) => console.error(`connected to ${payload.region}`));
client.subscribe(({ phase, error }) => phase === "offline" && console.error(error.message));

const events = client.events();
// Replies do not wait for each other, so an unavailable conversation delays only its own.
const replies = new Set();
for await (const event of events) {
  if (event.type !== "message" && event.type !== "listed") continue;
  position = events.position();
  const replied = reply(event).then(() => {
    replies.delete(replied);
    storePosition();
  });
  replies.add(replied);
  if (replies.size >= REPLIES_MAX) await Promise.race(replies);
}

function storePosition() {
  // The position covers every event received, so it must wait for their replies.
  if (replies.size > 0) return;
  // Renaming is atomic, so a crash cannot leave half a file.
  const temporary = `${POSITION_FILE}.${process.pid}`;
  writeFileSync(temporary, JSON.stringify(position));
  renameSync(temporary, POSITION_FILE);
}

async function reply({ type, conversation, payload }) {
  if (type !== "message") return;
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
