import { expect, test, vi } from "vitest";
import type { Chat } from "../../src/state/chat.ts";
import { Tasks } from "../../src/state/tasks.ts";
import { Threads } from "../../src/state/threads.ts";

const get = vi.fn();
const threads = new Threads({ client: { http: { get } }, tasks: new Tasks() } as unknown as Chat);
const { followed, unread } = threads;

test("an old unread thread is counted, and a reload reads no further than that", async () => {
  const all = Array.from({ length: 1_000 }, (_, seq) => ({
    conversation_id: "c",
    seq,
    last_seq: 2_000,
    unread: Number(seq === 250),
  }));
  get.mockImplementation(async (_, { query: { cursor = 0, limit } }) => {
    const end = cursor + limit;
    return { threads: all.slice(cursor, end), next: end < all.length ? end : null };
  });
  await threads.refresh();
  expect(unread.value).toMatchObject([{ seq: 250 }]);
  get.mockClear();
  await followed.reload();
  expect(unread.value).toMatchObject([{ seq: 250 }]);
  expect(get).toHaveBeenCalledTimes(3);
});
