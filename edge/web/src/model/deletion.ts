// Removes erased, expired and deleted content from the cache. Open conversations update their own.

import type { ClientEvent } from "@hearth/client";
import { cache, http, scoped, signOut } from "../connection/session.ts";
import { signInNotice } from "../identity/account.ts";
import { readStored, writeStored } from "../storage/local.ts";
import { type Cached, opened } from "./conversation.ts";
import * as inbox from "./inbox.ts";
import { clearProfiles } from "./people.ts";
import { disablePush } from "./push.ts";
import { coalesce, inBackground } from "./schedule.ts";

const CHECK_INTERVAL_MS = 3_600_000;

const checkSoon = coalesce(10_000, () => inBackground(dropStaleWindows()));
const clearProfilesSoon = coalesce(1_000, clearProfiles);

export function apply(event: ClientEvent): void {
  switch (event.type) {
    case "state":
      if (event.state.error?.code === "erased") inBackground(signOutErased());
      break;
    case "connected":
      checkSoon();
      break;
    case "updated":
      if (event.payload.rewritten) clearProfilesSoon();
      if (event.payload.rewritten || event.payload.first_seq) inbox.refreshSoon();
      dropWindow(event.conversation);
      break;
    case "edited":
    case "deleted":
    case "outdated":
      dropWindow(event.conversation);
  }
}

/** Removes the account from this browser, and has the sign-in view explain why. */
export function signOutErased(): Promise<void> {
  signInNotice.value = "erased";
  return disablePush().then(signOut);
}

function dropWindow(id: string): void {
  if (!opened.has(id)) cache.delete(id);
}

/** Drops the windows of conversations that changed while the page was offline or closed. */
async function dropStaleWindows(): Promise<void> {
  if (Date.now() - (readStored<number>(scoped("checked")) ?? 0) < CHECK_INTERVAL_MS) return;
  for (const { conversation_id: id } of inbox.sorted.value) {
    const cursor = (await cache.read<Cached>(id))?.cursor;
    if (!cursor || opened.has(id)) continue;
    const request = { path: { id }, query: { limit: 1 } };
    const { head_seq, ver } = await http.get("/v1/conversations/{id}/messages", request);
    const hasOnlyNewMessages = ver - (cursor.ver ?? 0) === head_seq - cursor.seq;
    if (hasOnlyNewMessages) continue;
    dropWindow(id);
    clearProfilesSoon();
  }
  // An interrupted check is repeated after the next connect.
  writeStored(scoped("checked"), Date.now());
}
