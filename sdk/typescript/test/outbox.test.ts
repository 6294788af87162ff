import fc from "fast-check";
import { expect, test } from "vitest";
import { frameOf, validateOperation } from "../src/core/frames.ts";
import { Outbox } from "../src/core/outbox.ts";

const ACK = { seq: 1, epoch: 1, ts_ms: 0, durability: "region", duplicate: false } as const;
const ids = (entries: { id: string }[]) => entries.map(({ id }) => id);

/**
 * Creates an outbox with one entry per conversation name. Entry `a2` is the third and belongs to
 * conversation `a`.
 */
function outboxOf(conversations: Iterable<string>) {
  const outbox = new Outbox();
  for (const [position, conversation] of [...conversations].entries()) {
    const operation = { conversation, type: "message.send", payload: { body: "hi" } } as const;
    outbox.push({
      ...operation,
      id: conversation + position,
      position,
      queuedAtMs: 0,
      status: "queued",
    });
  }
  return outbox;
}

test("each conversation is appended in order despite any rejections and disconnects", () => {
  const outcomes = fc.array(fc.constantFrom("ack", "refused", "frame lost", "ack lost"));
  const property = fc.property(fc.array(fc.constantFrom(..."abc")), outcomes, (sends, outcomes) => {
    const outbox = outboxOf(sends);
    const [queued, appended, remaining] = [ids(outbox.entries), new Set<string>(), [...outcomes]];
    while (outbox.nextDeadline() < Infinity) {
      const now = outbox.nextDeadline();
      for (const { id } of outbox.due(now)) {
        const outcome = remaining.pop() ?? "ack";
        if (outcome.startsWith("ack")) appended.add(id);
        if (outcome === "ack") outbox.acked(id, ACK);
        else if (outcome === "refused")
          outbox.onRejected(id, { code: "overloaded", message: "" }, now);
        else outbox.onDisconnect();
      }
    }
    const byConversation = (a: string, b: string) => a.charCodeAt(0) - b.charCodeAt(0);
    expect([...appended].sort(byConversation)).toEqual(queued.sort(byConversation));
    expect(outbox.entries).toEqual([]);
  });
  fc.assert(property, { numRuns: 500, seed: Number(process.env.HEARTH_SEED ?? 1) });
});

test("a retry waits for the delay that the edge specifies", () => {
  const outbox = outboxOf("aab");
  expect(ids(outbox.due(0))).toEqual(["a0", "b2"]);
  outbox.onRejected("a0", { code: "rate_limited", message: "", retryAfterMs: 700 }, 100);
  expect([ids(outbox.due(799)), ids(outbox.due(800))]).toEqual([[], ["a0"]]);
});

test("an entry fails after nine internal errors, stays in the outbox, and blocks no other", () => {
  const outbox = outboxOf("aa");
  for (let attempt = 0; attempt < 9; attempt++) {
    expect(ids(outbox.due(outbox.nextDeadline()))).toEqual(["a0"]);
    outbox.onRejected("a0", { code: "internal", message: "" }, 0);
  }
  expect([outbox.find("a0")?.status, ids(outbox.due(0))]).toEqual(["failed", ["a1"]]);
});

test("an entry in flight cannot be discarded", () => {
  const outbox = outboxOf("aa");
  outbox.due(0);
  expect([outbox.discard("a0"), outbox.discard("a1")?.status]).toEqual([undefined, "discarded"]);
});

test("the frame of an entry carries its trace context", () => {
  const traceparent = `00-${"a".repeat(32)}-${"b".repeat(16)}-01`;
  const send = { conversation: "a", type: "message.send", payload: { body: "hi" } } as const;
  const stored = validateOperation("m", { ...send, traceparent });
  expect(frameOf("m", stored)).toMatchObject({ traceparent });
});

test("an unavailable check holds up later messages, and a refusal does not", () => {
  const outbox = outboxOf("aa");
  outbox.due(0);
  outbox.onRejected("a0", { code: "check_unavailable", message: "" }, 0);
  expect(ids(outbox.due(1_000))).toEqual(["a0"]);
  outbox.onRejected("a0", { code: "message_refused", message: "no numbers" }, 1_000);
  expect(ids(outbox.due(1_000))).toEqual(["a1"]);
  expect(outbox.find("a0")).toMatchObject({ status: "failed", error: { message: "no numbers" } });
});
