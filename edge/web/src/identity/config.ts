// The edge's `/v1/config`. The last response is stored, so that the page can find other edges when
// its own is down.

import type { ConfigResponse, IssuerEntry } from "@hearth/client";
import { storedSignal } from "../storage/local.ts";

export type Issuer = IssuerEntry;

export const config = storedSignal<ConfigResponse | undefined>("config", undefined);

export async function refreshConfig(): Promise<void> {
  try {
    const response = await fetch("/v1/config", { signal: AbortSignal.timeout(10_000) });
    if (response.ok) config.value = await response.json();
  } catch {
    // Offline: keep the last response. If there is none, the sign-in view reports the error.
  }
}

/** Returns whether the edge offers a feature. The page hides features that are not offered. */
export function hasFeature(feature: string): boolean {
  return config.value?.features.includes(feature) ?? false;
}

/** Returns the URLs of all edges, starting with the one that served the page. */
export function edgeUrls(): string[] {
  return [...new Set([location.origin, ...(config.value?.edges ?? []).map(({ url }) => url)])];
}

/** Returns whether the mesh has one region, so that regions and durability mean nothing to users. */
export function isSingleRegion(): boolean {
  return new Set(config.value?.edges.map(({ region }) => region)).size === 1;
}

/** A team's server is known by its host name, unless its operator has named it. */
export function siteName(): string {
  return config.value?.team_name ?? (config.value?.accounts ? location.hostname : "Hearth");
}
