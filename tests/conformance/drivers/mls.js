// One device with end-to-end encryption, for the stories that mix the SDKs. It answers each line of
// JSON on stdin with one line on stdout, and keeps its keys in memory.

import process from "node:process";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { EncryptedClient, MemoryKeyStore } from "@hearth/client/mls";
import WebSocket from "ws";

const TEMPORARY = ["unreachable", "home_unavailable", "internal", "overloaded", "rate_limited"];
const ATTEMPTS_MAX = 60;

let client;

const commands = {
  async connect({ user, token, edges }) {
    const device = `ts-${user}`;
    const keys = new MemoryKeyStore();
    const onError = (error) => console.error(`${device}: ${error}`);
    client = new EncryptedClient({ edges, token: () => token, device, keys, onError, WebSocket });
    await client.ready();
    await retry(() => client.encryption.account());
  },

  async send({ conversation, body }) {
    return { seq: (await client.send(conversation, { body }).acked).seq };
  },

  async members({ conversation: id, add = [], remove = [] }) {
    const request = { path: { id }, body: { add, remove } };
    await retry(() => client.http.post("/v1/groups/{id}/members", request));
    await retry(() => client.encryption.sync(id));
  },

  async safetyNumber({ conversation, user }) {
    await client.encryption.sync(conversation);
    const members = await client.encryption.members(conversation);
    return { number: members.find((it) => it.user === user).safetyNumber };
  },

  async backUp() {
    return { code: await client.encryption.backUp() };
  },

  async restore({ code }) {
    await client.encryption.restoreBackup(code);
  },

  async read({ conversation, after = 0 }) {
    const messages = [];
    for (let hasMore = true; hasMore; ) {
      const query = { after: messages.at(-1)?.seq ?? after, limit: 200 };
      const page = await retry(() => client.conversation(conversation).history(query));
      for (const { seq, body, body_kind } of page.messages)
        messages.push({ seq, body: body_kind ? null : body });
      hasMore = page.has_more;
    }
    return { messages };
  },
};

async function retry(work) {
  for (let attempt = 1; ; attempt++) {
    try {
      return await work();
    } catch (error) {
      if (attempt === ATTEMPTS_MAX || !TEMPORARY.includes(error.code)) throw error;
      await sleep(500);
    }
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  const answer = await commands[command.do](command).then(
    (result) => ({ ok: true, ...result }),
    (error) => ({ ok: false, error: `${error.code ?? error.name}: ${error.message}` }),
  );
  process.stdout.write(`${JSON.stringify(answer)}\n`);
}
await client?.close();
