// A bot that answers `!echo TEXT` in every conversation it is added to.
// `EDGE=URL TOKEN=BOT-TOKEN node sdk/typescript/examples/bot.js`. See docs/guides/hooks.md.

import process from "node:process";
import { Client } from "@hearth/client";
import WebSocket from "ws"; // Needed only on Node 20.

const client = new Client({ edges: [process.env.EDGE], token: () => process.env.TOKEN, WebSocket });

for await (const { type, conversation, payload } of client.events()) {
  // Ignore bots, so that two bots cannot reply to each other forever.
  if (type !== "message" || payload.bot) continue;
  const [, body] = payload.body.match(/^!echo (.+)/s) ?? [];
  if (!body) continue;
  // The id is derived from the triggering message, so two instances of the bot reply only once.
  const id = `re-${payload.message_id}`;
  const sent = client.send(conversation, { body, reply_to: payload.seq }, { id });
  sent.acked.catch(() => client.discard(id));
}
