/** Tests how the client and its link treat encrypted conversations, apart from the cryptography. */

import { expect, test, vi } from "vitest";
import { Outbox } from "../src/core/outbox.ts";
import { Http, isEncrypted, type Link, type ServerFrame } from "../src/index.ts";
import { type Cipher, withCipher } from "../src/mls/link.ts";
import { deferred } from "../src/waiting.ts";

const PLAIN = "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6";
const ENCRYPTED = "cnv_ceaacaacaabqbysnjrjqaaihbaequcymbuha6";
const BASE32 = "abcdefghijklmnopqrstuvwxyz234567";

function serverThatReturns(response: unknown) {
  const fetch = vi.fn(async () => Response.json(response));
  return { fetch, http: new Http({ edges: ["http://edge.test"], fetch }) };
}

function linkWith(cipher: () => Promise<Partial<Cipher>>) {
  const transport: Link = { send() {}, close() {} };
  const seen: ServerFrame[] = [];
  withCipher(transport, cipher as () => Promise<Cipher>).onFrame = (it) => it && seen.push(it);
  const receive = (type: string, conversation_id?: string, fields = {}) => {
    const payload = { ver: 1, epoch: 1, ...fields };
    transport.onFrame?.({ type, conversation_id, payload } as ServerFrame);
  };
  return { seen, receive };
}

test("only a canonical id with the whole marker is encrypted", () => {
  const others = [PLAIN, "", `${ENCRYPTED}a`, ENCRYPTED.slice(0, -1), `x${ENCRYPTED.slice(1)}`];
  expect([...others, ENCRYPTED.toUpperCase(), [ENCRYPTED]].filter(isEncrypted)).toEqual([]);
  const digits = [...ENCRYPTED.slice(4)];
  for (const at of digits.keys()) {
    for (const changed of [...BASE32].map((digit) => digits.with(at, digit))) {
      const bits = changed.map((it) => BASE32.indexOf(it).toString(2).padStart(5, "0")).join("");
      const hasMarker = Number.parseInt(bits.slice(64, 112), 2) === 0xe2_4d_4c_53_00_01;
      expect(isEncrypted(`cnv_${changed.join("")}`)).toBe(hasMarker && bits.endsWith("0"));
    }
  }
});

test("a creation fails if the server ignores `encryption`", async () => {
  const { http } = serverThatReturns({ conversation_id: PLAIN, encryption: "mls" });
  const outcomes = await Promise.allSettled([
    http.post("/v1/groups", { body: { name: "a", encryption: "mls" } }),
    http.post("/v1/conversations", { body: { kind: "direct", user_id: "b", encryption: "mls" } }),
  ]);
  expect(outcomes).toMatchObject(Array(2).fill({ reason: { code: "unsupported" } }));
});

test("no HTTP route sends text or a receipt to an encrypted conversation", async () => {
  const { http, fetch } = serverThatReturns({});
  const [path, body] = [
    { id: ENCRYPTED, seq: 1 },
    { body: "secret", client_msg_id: "a" },
  ];
  const outcomes = await Promise.allSettled([
    http.post("/v1/messages", { body: { ...body, conversation_id: ENCRYPTED } }),
    http.patch("/v1/conversations/{id}/messages/{seq}", { path, body }),
    http.post("/v1/conversations/{id}/receipts", { path, body: { kind: "read", seq: 1 } }),
  ]);
  expect(outcomes).toMatchObject(Array(3).fill({ reason: { code: "bad_request" } }));
  expect(fetch).not.toHaveBeenCalled();
});

test("a response has no text of the server for an encrypted conversation", async () => {
  const row = (conversation_id: string, preview: string) => ({
    conversation_id,
    mentions: 1,
    last: { preview },
  });
  const inbox = serverThatReturns({ conversations: [row(PLAIN, "a"), row(ENCRYPTED, "forged")] });
  const { conversations } = await inbox.http.get("/v1/inbox");
  expect(conversations).toEqual([row(PLAIN, "a"), row(ENCRYPTED, "")]);
  const forged = { conversation_id: PLAIN, body: "forged", username: "forged", meta: "forged" };
  const { http } = serverThatReturns({ messages: [forged] });
  const page = await http.get("/v1/conversations/{id}/messages", { path: { id: ENCRYPTED } });
  expect(JSON.stringify(page)).not.toContain("forged");
});

test("an encrypted group keeps its own `meta`, and has no drafts", async () => {
  const group = { conversation_id: ENCRYPTED, meta: { body: "order 7" } };
  const { http } = serverThatReturns(group);
  expect(await http.get("/v1/groups/{id}", { path: { id: ENCRYPTED } })).toEqual(group);
  const { seen, receive } = linkWith(async () => ({ receive: async (_, frames) => frames }));
  receive("typing", ENCRYPTED, { draft: { client_msg_id: "a", offset: 0, text: "forged" } });
  await vi.waitUntil(() => seen.length > 0, { timeout: 60_000 });
  expect(JSON.stringify(seen)).not.toContain("forged");
});

test("a waiting entry blocks only its conversation, awaits no ack, and can be discarded", () => {
  const outbox = new Outbox();
  const push = (id: string, conversation: string) =>
    outbox.push({
      id,
      conversation,
      type: "message.send",
      payload: {},
      position: 0,
      queuedAtMs: 0,
      status: "queued",
    });
  for (const id of "ab") push(id, ENCRYPTED);
  expect(outbox.due(0)).toHaveLength(2);
  outbox.onReturn("b");
  outbox.onWait("a", { reason: "approval" });
  expect([outbox.isAwaitingAck, outbox.nextDeadline()]).toEqual([false, Infinity]);
  push("c", PLAIN);
  expect(outbox.due(1e12)).toMatchObject([{ id: "c" }]);
  outbox.discard("a");
  expect(outbox.taken("a")).toBeUndefined();
  expect(outbox.due(1e12)).toMatchObject([{ id: "b" }]);
});

test("a frame that waits for decryption delays only its conversation and `sync.done`", async () => {
  const gate = deferred();
  const decrypt = vi.fn<Cipher["receive"]>((_, frames) => gate.promise.then(() => frames));
  const { seen, receive } = linkWith(async () => ({ receive: decrypt }));
  receive("mls.commit", ENCRYPTED);
  receive("message.new", ENCRYPTED);
  receive("sync.done");
  receive("message.new", PLAIN);
  expect(seen.splice(0)).toMatchObject([{ conversation_id: PLAIN }]);
  gate.resolve();
  await vi.waitUntil(() => seen.length === 3, { timeout: 60_000 });
  expect(seen.map(({ type }) => type)).toEqual([
    "conversation.updated",
    "message.new",
    "sync.done",
  ]);
  expect(decrypt).toHaveBeenCalledTimes(1);
});

test("if the cipher cannot be loaded, the session continues without text or receipts", async () => {
  const { seen, receive } = linkWith(() => Promise.reject(new Error("offline")));
  receive("receipt", ENCRYPTED, { seq: 1 });
  receive("message.new", ENCRYPTED, { body: "forged", username: "forged" });
  await vi.waitUntil(() => seen.length > 0, { timeout: 60_000 });
  const payload = { ver: 1, epoch: 1, body: "", body_kind: "keys_unavailable" };
  expect(seen.map((it) => it.payload)).toEqual([payload]);
});
