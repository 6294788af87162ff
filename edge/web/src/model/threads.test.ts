import { expect, test, vi } from "vitest";
import { followed, refresh, unread } from "./threads.ts";

const get = vi.hoisted(() => vi.fn());
vi.mock("./encryption.ts", () => ({}));
vi.mock("../connection/session.ts", () => ({ http: { get } }));
vi.mock("../route.ts", () => ({ route: { value: { view: "home" } } }));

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
  await refresh();
  expect(unread.value).toMatchObject([{ seq: 250 }]);
  get.mockClear();
  await followed.reload();
  expect(unread.value).toMatchObject([{ seq: 250 }]);
  expect(get).toHaveBeenCalledTimes(3);
});
