/** Tests the example bot against a scripted edge. Run `npm run build` first. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { WebSocketServer } from "ws";
import { GROUP } from "./history.ts";

const OTHER = `${GROUP.slice(0, -3)}aaa`;
const listing = { joined_seqs: {}, partial: false, pending: [], vers: {} };
const NO_CONVERSATIONS = { heads: {}, vers: {}, unknown: {}, listing };
const POLL = { timeout: 20_000 };

test("an unavailable conversation delays the stored position, but no other reply", async () => {
  const server = createServer((_, response) => response.end('{"token":"stream","edges":[]}'));
  const edge = new WebSocketServer({ server });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const dir = mkdtempSync(join(tmpdir(), "hearth-bot-"));
  const POSITION_FILE = join(dir, "position.json");
  const EDGE = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const bot = spawn(process.execPath, ["examples/bot.js"], {
    env: { EDGE, TOKEN: "token", POSITION_FILE },
  });
  onTestFinished(async () => {
    bot.kill();
    await once(bot, "exit");
    server.close();
    rmSync(dir, { recursive: true });
  });
  const [socket] = await once(edge, "connection");
  const send = (frame: object) => socket.send(JSON.stringify(frame));
  const replies: { id: string; client_msg_id: string; conversation_id: string }[] = [];
  socket.on("message", (data: Buffer) => {
    const frame = JSON.parse(String(data));
    if (frame.type === "message.send") replies.push(frame);
    else if (frame.type === "ping") send({ type: "pong", payload: {} });
    else send({ type: "sync.done", re: frame.id, payload: NO_CONVERSATIONS });
  });
  const limits = { frame_bytes: 65_536, body_bytes: 16_384 };
  send({ type: "hello", payload: { server_time_ms: 0, heartbeat_ms: 30_000, limits } });
  await expect.poll(() => existsSync(POSITION_FILE), POLL).toBe(true);

  for (const id of [GROUP, OTHER]) {
    const payload = { message_id: id, seq: 1, ver: 1, epoch: 1, sender: "ann", body: "!echo hi" };
    send({ type: "message.new", conversation_id: id, payload });
  }
  await expect.poll(() => replies.map((it) => it.conversation_id), POLL).toEqual([GROUP, OTHER]);
  const stored = () => readFileSync(POSITION_FILE, "utf8");
  expect(stored()).not.toContain(GROUP);
  for (const { id, client_msg_id } of replies)
    send({ type: "message.ack", re: id, client_msg_id, payload: { seq: 2, ver: 2, epoch: 1 } });
  await expect.poll(stored, POLL).toContain(OTHER);
});
