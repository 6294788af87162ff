/** Obtains fresh tokens for `token.renew`, so that a session can outlive its initial token. */

import type { Settings } from "../options.ts";
import { claimsOf } from "../tokens.ts";
import { sleep } from "../waiting.ts";
import type { Connection } from "./dial.ts";

const DELAY_MIN_MS = 1_000;
/** An edge ends a session after a day, regardless of its token's expiry. */
const DELAY_MAX_MS = 12 * 60 * 60 * 1_000;

/**
 * Yields tokens with later expiry times. Each is requested when half of the remaining lifetime has
 * passed.
 */
export async function* renewals(
  settings: Settings,
  { hello, token }: Connection,
  signal: AbortSignal,
): AsyncGenerator<string> {
  // Use the edge's clock, because the device's may be wrong.
  const offsetMs = hello.server_time_ms - settings.now();
  let expiresAtMs = expiryOf(token);
  for (;;) {
    const remainingMs = expiresAtMs - (settings.now() + offsetMs);
    if (remainingMs <= 0) return;
    await sleep(Math.min(Math.max(remainingMs / 2, DELAY_MIN_MS), DELAY_MAX_MS), signal);
    if (signal.aborted) return;
    try {
      const fresh = await settings.token({ reason: "renew" });
      if (expiryOf(fresh) <= expiresAtMs) continue;
      expiresAtMs = expiryOf(fresh);
      yield fresh;
    } catch {
      // The provider may be down. The next iteration retries after a shorter delay.
    }
  }
}

/** Returns the `exp` claim in milliseconds, or 0. */
function expiryOf(token: string): number {
  return Number(claimsOf(token).exp) * 1_000 || 0;
}
