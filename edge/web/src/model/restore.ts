// Starts over when the server's data was restored from a backup, because any cached message,
// conversation, profile or read position may no longer exist. Drafts and the outbox are kept.

import type { ClientEvent } from "@hearth/client";
import { cache, scoped } from "../connection/session.ts";
import { storedSignal, writeStored } from "../storage/local.ts";

export let isReloading = false;

/** Whether the user has yet to dismiss the notice that a restore may have removed messages. */
export const restoreNotice = () => storedSignal(scoped("restored"), false);

export function apply(event: ClientEvent): void {
  if (event.type === "restored") void reload();
  // The leader passes the era to the SDK, which then also reports a restore between two visits.
  if (event.type === "connected" && event.payload.restore && !isReloading)
    writeStored(scoped("era"), event.payload.restore.era);
}

async function reload(): Promise<void> {
  isReloading = true;
  await cache.discard();
  for (const key of ["listed", "era"]) writeStored(scoped(key), undefined);
  writeStored(scoped("restored"), true);
  location.reload();
}
