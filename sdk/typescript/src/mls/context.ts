/** The state that all parts of `Encryption` share, and the classification of request errors. */

import { HearthError, type Http } from "../index.ts";
import type { Identity } from "./group.ts";
import type { KeyStore } from "./store.ts";

export interface Context {
  http: Http;
  store: KeyStore;
  identity: Identity;
  /** Aborts when `Encryption` closes. */
  signal: AbortSignal;
}

export function hasCode(error: unknown, ...codes: HearthError["code"][]): boolean {
  return error instanceof HearthError && codes.includes(error.code);
}

/** Returns whether the server has rejected a request for good, so that it had no effect. */
export function isRejection(error: unknown): boolean {
  return (
    error instanceof HearthError &&
    !hasCode(error, "unreachable", "internal", "home_unavailable", "closed") &&
    !hasCode(error, "rate_limited", "draining", "overloaded", "unauthenticated", "token_expired")
  );
}

/** Returns whether the group has changed since the rejected commit or message was built. */
export function isOutdated(error: unknown): boolean {
  return hasCode(error, "mls_stale_epoch", "mls_client_mismatch", "mls_lost");
}

/** Returns an error after which the outbox tries again. */
export function tryLater(message: string): HearthError {
  return new HearthError({ code: "home_unavailable", message, retryAfterMs: 1_000 });
}
