import { expect, test, vi } from "vitest";
import { Accounts, SignedOutError } from "../src/accounts.ts";

vi.useFakeTimers();

const USER = { username: "ann", password: "correct horse battery staple", device_id: "laptop" };
const login = (n: number) => Response.json({ token: `t${n}`, refresh_token: `r${n}` });
const rejection = (code: string) => Response.json({ code }, { status: 400 });

function accountsWith(...responses: Response[]) {
  const fetch = vi.fn(async () => responses.shift() ?? Promise.reject(new TypeError("offline")));
  return { accounts: new Accounts({ edges: ["http://a", "http://b"], fetch }), fetch };
}

test("a wrong password is sent once", async () => {
  const { accounts, fetch } = accountsWith(rejection("unauthenticated"));
  await expect(accounts.logIn(USER)).rejects.toMatchObject({ code: "unauthenticated" });
  expect(fetch).toHaveBeenCalledTimes(1);
});

test("concurrent requests share a refresh, which skips a broken edge", async () => {
  const { accounts, fetch } = accountsWith(login(1), rejection("draining"), login(2));
  await accounts.logIn(USER);
  const token = () => accounts.token({ reason: "request" });
  expect(await token()).toBe("t1");
  vi.advanceTimersByTime(31 * 60_000);
  expect(await Promise.all([token(), token()])).toEqual(["t2", "t2"]);
  expect(fetch).toHaveBeenCalledTimes(3);
});

test.each([
  ['Bearer error="signed_out"', true],
  ["Bearer", false],
])("the challenge %s tells whether the device was signed out", async (challenge, expected) => {
  const response = rejection("unauthenticated");
  response.headers.set("www-authenticate", challenge);
  const { accounts } = accountsWith(login(1), response);
  await accounts.logIn(USER);
  const error = await Promise.resolve(accounts.token({ reason: "refused" })).catch((it) => it);
  expect([error.code, error instanceof SignedOutError]).toEqual(["unauthenticated", expected]);
});

test("an ended login learns later that its device was signed out", async () => {
  const signedOut = rejection("unauthenticated");
  signedOut.headers.set("www-authenticate", 'Bearer error="signed_out"');
  const { accounts } = accountsWith(rejection("unauthenticated"), signedOut);
  const check = () => accounts.isSignedOut({ refresh_token: "r1" });
  expect([await check(), await check()]).toEqual([false, true]);
  await expect(check()).rejects.toMatchObject({ code: "unreachable" });
});

test("a login survives an outage, but not the rejection of its refresh token", async () => {
  const responses = [login(1), rejection("overloaded"), rejection("unauthenticated")];
  const { accounts, fetch } = accountsWith(...responses);
  await accounts.logIn(USER);
  vi.advanceTimersByTime(31 * 60_000);
  expect(await accounts.token({ reason: "request" })).toBe("t1");
  for (const reason of ["refused", "request"] as const) {
    await expect(accounts.token({ reason })).rejects.toMatchObject({ code: "unauthenticated" });
  }
  expect(fetch).toHaveBeenCalledTimes(3);
});
