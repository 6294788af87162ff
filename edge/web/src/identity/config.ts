// The edge's `/v1/config`. The last answer is kept, so the page finds other edges when its own is gone.

import type { ConfigResponse, IssuerEntry } from "@hearth/client";
import { stored } from "../storage/local.ts";

export type Issuer = IssuerEntry;

export const config = stored<ConfigResponse | undefined>("config", undefined);

export async function refreshConfig(): Promise<void> {
  try {
    const response = await fetch("/v1/config", { signal: AbortSignal.timeout(10_000) });
    if (response.ok) config.value = await response.json();
  } catch {
    // Offline: the last answer stands. Without one, the sign-in view says so.
  }
}

/** The page hides what its edge does not offer. */
export function offers(feature: string): boolean {
  return config.value?.features.includes(feature) ?? false;
}

/** The page's own edge comes first. */
export function edgeUrls(): string[] {
  return [...new Set([location.origin, ...(config.value?.edges ?? []).map(({ url }) => url)])];
}
