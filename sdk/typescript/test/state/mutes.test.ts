import { expect, onTestFinished, test, vi } from "vitest";
import { Client } from "../../src/index.ts";
import { Chat } from "../../src/state/index.ts";
import { GROUP } from "../history.ts";

vi.useFakeTimers();

test("a timed mute ends on time, without a further request", async () => {
  const endsAt = Date.now() + 100_000;
  let checks = 0;
  const fetch: typeof globalThis.fetch = async (url) => {
    const { pathname } = new URL(String(url));
    if (pathname === `/v1/groups/${GROUP}`)
      return Response.json({ kind: "group", members: [{ user_id: "ann", role: "member" }] });
    if (!pathname.endsWith("/permissions")) return new Promise(() => {});
    checks++;
    return Response.json({ may_post: false, muted_for_ms: endsAt - Date.now() });
  };
  const client = new Client({ edges: ["http://a"], token: () => "token", fetch, transports: [] });
  const chat = new Chat(client, { user: "ann" });
  onTestFinished(() => {
    chat.close();
    return client.close();
  });
  const conversation = chat.open(GROUP);
  conversation.show();
  await vi.advanceTimersByTimeAsync(99_000);
  expect(conversation.muted.value).toBe(true);
  await vi.advanceTimersByTimeAsync(1_100);
  expect([conversation.muted.value, checks]).toEqual([false, 1]);
});
