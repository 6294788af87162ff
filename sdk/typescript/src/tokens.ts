/** Protects a client from the faults of an application's token source. */

import { HearthError } from "./error.ts";
import type { TokenSource } from "./options.ts";
import { sleep, withTimeout } from "./waiting.ts";

const TIMEOUT_MS = 15_000;
/** The pause after a failure doubles up to its maximum. */
const PAUSE_MIN_MS = 100;
const PAUSE_MAX_MS = 3_000;
/** Requests reuse a token for this long, so that they still pick up a new role soon. */
const REUSE_MAX_MS = 60_000;
/** Excludes prose, HTML and JSON. The edge judges the rest. */
const MAY_BE_TOKEN = /^[^\s<{"]+$/;

/**
 * Returns a source for one user. Requests share a recent token or a call, and a failing source is
 * called ever less often. `onOwner` receives the `Owner.claims` of the first token, and nothing after
 * each call before it. A token with other claims is `unauthenticated`, because the outbox is not
 * that user's.
 */
export function guarded(
  source: TokenSource,
  stop: AbortSignal,
  onOwner: (claims?: string) => void,
): TokenSource {
  /** The calls in flight, by whether they must not return a cached token. */
  const calls = new Map<boolean, Promise<string>>();
  let pause = Promise.resolve();
  let failures = 0;
  let owner: string | undefined;
  let recent: { token: string; untilMs: number } | undefined;
  const call: TokenSource = async (request) => {
    if (request.reason === "request" && recent && Date.now() < recent.untilMs) return recent.token;
    await pause;
    try {
      const token = checked(await withTimeout(TIMEOUT_MS, undefined, async () => source(request)));
      const { iss, tenant, sub, exp = 0 } = claimsOf(token);
      const user = sub && [iss, tenant, sub].join("/");
      if (!owner) onOwner(user);
      owner ??= user;
      if (user && user !== owner)
        throw new HearthError({ code: "unauthenticated", message: "the token is another user's" });
      failures = 0;
      const now = Date.now();
      recent = { token, untilMs: now + Math.min((exp * 1_000 - now) / 2, REUSE_MAX_MS) };
      return token;
    } catch (error) {
      recent = undefined;
      if (!owner) onOwner();
      pause = sleep(Math.min(PAUSE_MIN_MS * 2 ** failures++, PAUSE_MAX_MS), stop);
      throw error;
    }
  };
  return (request) => {
    const isFresh = request.reason === "renew" || request.reason === "refused";
    const running =
      calls.get(isFresh) ?? Promise.resolve(call(request)).finally(() => calls.delete(isFresh));
    calls.set(isFresh, running);
    return running;
  };
}

/** A typical mistake returns the backend's error page, or the JSON around the token. */
function checked(token: unknown): string {
  if (typeof token === "string" && MAY_BE_TOKEN.test(token.trim())) return token.trim();
  throw new TypeError("`token` must return only the token, as a string");
}

/** Returns no claims unless the token is a JWT. Only the edge verifies it. */
export function claimsOf(token: string): {
  exp?: number;
  iss?: string;
  sub?: string;
  tenant?: string;
} {
  try {
    const [, claims = ""] = token.split(".");
    return { ...JSON.parse(atob(claims.replaceAll("-", "+").replaceAll("_", "/"))) };
  } catch {
    return {};
  }
}
