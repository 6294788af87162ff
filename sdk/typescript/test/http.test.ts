/**
 * Tests edge selection and retry timing. The tests inject `fetch` and the clock, as an application
 * can.
 */

import { expect, expectTypeOf, test, vi } from "vitest";
import { type GroupPayload, Http, idList } from "../src/index.ts";

vi.useFakeTimers();

const rejection = (code: string, fields = {}) =>
  Response.json({ code, ...fields }, { status: 400 });

/** Returns a client that receives these responses in order. After them, the network is down. */
function clientWith(...responses: Response[]) {
  const requests: string[] = [];
  const http = new Http({
    edges: ["http://a/", "http://b"],
    token: ({ reason }) => reason,
    fetch: async (url, init) => {
      requests.push(`${url} ${new Headers(init?.headers).get("authorization")}`);
      return responses.shift() ?? Promise.reject(new TypeError("fetch failed"));
    },
  });
  return { http, requests };
}

test("a request skips a broken edge and follows alternatives", async () => {
  const redirect = rejection("wrong_zone", { alternatives: ["http://c"] });
  const { http, requests } = clientWith(
    new Response("", { status: 502 }),
    redirect,
    Response.json(1),
  );
  const group = await http.get("/v1/groups/{id}", {
    path: { id: "x/y" },
    query: { members_after: "a&b" },
  });
  expectTypeOf(group).toEqualTypeOf<GroupPayload>();
  const target = "/v1/groups/x%2Fy?members_after=a%26b";
  expect(requests).toEqual([..."abc"].map((edge) => `http://${edge}${target} Bearer request`));
});

test("a rejected token is replaced once", async () => {
  const { http, requests } = clientWith(rejection("token_expired"), rejection("unauthenticated"));
  await expect(http.get("/v1/inbox")).rejects.toMatchObject({ code: "unauthenticated" });
  expect(requests.map((line) => line.split(" ").at(-1))).toEqual(["request", "refused"]);
});

test("a rate-limited request is retried at the same edge after the delay", async () => {
  const { http, requests } = clientWith(
    rejection("rate_limited", { retry_after_ms: 5_000 }),
    Response.json(1),
  );
  const response = http.get("/v1/config");
  await vi.advanceTimersByTimeAsync(4_999);
  expect(requests).toHaveLength(1);
  await Promise.all([response, vi.advanceTimersByTimeAsync(1)]);
  expect(requests).toEqual(Array(2).fill("http://a/v1/config null"));
});

test("without a network a request ends on its timeout or its abort signal", async () => {
  const [{ http }, stop] = [clientWith(), new AbortController()];
  const both = Promise.allSettled([
    http.get("/v1/inbox"),
    http.get("/v1/inbox", { signal: stop.signal }),
  ]);
  stop.abort("enough");
  await vi.runAllTimersAsync();
  expect(await both).toMatchObject([{ reason: { code: "unreachable" } }, { reason: "enough" }]);
});

test("all attempts to create a group have the same key", async () => {
  const keys: string[] = [];
  const http = new Http({
    edges: ["http://a", "http://b"],
    fetch: async (_, init) => {
      keys.push(JSON.parse(String(init?.body)).client_group_id);
      return keys.length === 1 ? Promise.reject(new TypeError("fetch failed")) : Response.json({});
    },
  });
  await http.post("/v1/groups", { body: { name: "tea" } });
  await http.post("/v1/groups", { body: { name: "tea" } });
  expect(keys.map((key) => key === keys[0])).toEqual([true, true, false]);
});

test("a backend acts as a user only through the client that `as` returns", async () => {
  const users: unknown[] = [];
  const http = new Http({
    edges: ["http://a"],
    fetch: async (_, init) =>
      Response.json(users.push(new Headers(init?.headers).get("hearth-user"))),
  });
  await http.as("zoë 1%").get("/v1/inbox");
  await http.get("/v1/inbox");
  expect(users).toEqual(["zo%C3%AB%201%25", null]);
});

test.each([
  ["a silent edge follows the session to another", true, ["a", "c"]],
  ["a slow edge that responds is not repeated", false, ["a"]],
])("a request to %s", async (_, isSilent, expected) => {
  const requests: string[] = [];
  const http = new Http({
    edges: ["http://a", "http://b"],
    fetch: (url, init) =>
      new Promise((resolve, reject) => {
        const { host, pathname } = new URL(String(url));
        if (pathname !== "/v1/config") requests.push(host);
        if (host === "c" || (pathname === "/v1/config" && !isSilent)) resolve(Response.json(1));
        init?.signal?.addEventListener("abort", () => reject(new Error("aborted")));
      }),
  });
  void http.post("/v1/bots", { body: { name: "Echo" } });
  await vi.advanceTimersByTimeAsync(3_000);
  http.prefer("http://a", "http://c");
  await vi.advanceTimersByTimeAsync(3_000);
  expect(requests).toEqual(["a"]);
  http.prefer("http://c");
  await vi.advanceTimersByTimeAsync(3_000);
  expect(requests).toEqual(expected);
});

test("a long list of IDs is split over several requests", async () => {
  const users = Array.from({ length: 200 }, (_, n) => `${n},${"é".repeat(60)}`);
  const http = new Http({
    edges: ["http://a"],
    fetch: async (url) => {
      if (String(url).length > 8_192) return new Response("", { status: 431 });
      const ids = new URL(String(url)).searchParams.get("ids")?.split(",") ?? [];
      const found = ids.map((id) => ({ user_id: id.replace("\t", ",") }));
      return Response.json({ users: found, presence: found, next: null });
    },
  });
  const query = { ids: idList(users) };
  const found = users.map((user_id) => ({ user_id }));
  expect(await http.get("/v1/users", { query })).toMatchObject({ users: found, next: null });
  expect((await http.get("/v1/presence", { query })).presence).toEqual(found);
  const search = http.get("/v1/users", { query: { cursor: "x".repeat(9_000) } });
  await expect(search).rejects.toMatchObject({ code: "too_large" });
});
