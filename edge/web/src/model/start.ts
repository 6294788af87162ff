// Connects the model to the session, and dispatches every event to each part of the model.

import type { ClientEvent } from "@hearth/client";
import type { Notice } from "@hearth/client/mls";
import { batch } from "@preact/signals";
import { http, isSigningOut, openSession, state } from "../connection/session.ts";
import { isEmbedded } from "../embed/host.ts";
import type { Account } from "../identity/account.ts";
import { writeStored } from "../storage/local.ts";
import { t } from "../text/language.ts";
import { chat, openChat } from "./chat.ts";
import * as deletion from "./deletion.ts";
import { adopt, loadDrafts } from "./draft.ts";
import { devicesVersion, loadEncryption } from "./encryption.ts";
import { watchClosedTabs } from "./held.ts";
import * as keys from "./keys.ts";
import * as login from "./login.ts";
import * as notices from "./notices.ts";
import * as people from "./people.ts";
import * as playback from "./playback.ts";
import * as push from "./push.ts";
import * as restore from "./restore.ts";
import * as rights from "./rights.ts";
import * as roles from "./roles.ts";
import { inBackground } from "./schedule.ts";
import * as upgrade from "./upgrade.ts";

const listeners = new Set<(event: ClientEvent) => void>();

/** Passes events to a view that holds data of its own. Returns a function that unsubscribes. */
export function onEvent(listener: (event: ClientEvent) => void): () => void {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

/** Starts the model. Resolves once the cache has been read, without waiting for the network. */
export async function start(account: Account): Promise<void> {
  const event = (event: ClientEvent) => batch(() => dispatch(event));
  openSession(account, { event, elected, encryptionChanged, signedOut, cipher: loadEncryption });
  openChat(onEvent);
  await Promise.all([people.restore(), chat.ready]);
  push.start();
  notices.start();
  roles.start();
  loadDrafts();
  if (!isEmbedded) watchClosedTabs(adopt);
  refresh();
}

function dispatch(event: ClientEvent): void {
  restore.apply(event);
  if (restore.isReloading) return;
  if (event.type === "state") {
    state.value = event.state;
    if (event.state.phase === "online" && event.state.edge) http.prefer(event.state.edge);
  }
  if (event.type === "connected") refresh();
  // Whether a message is news depends on the state before it.
  notices.apply(event);
  for (const listener of listeners) listener(event);
  for (const part of [people, push, upgrade, deletion, keys, login, roles, playback])
    part.apply(event);
}

function refresh(): void {
  people.refresh();
  inBackground(rights.refresh());
  inBackground(people.probeDirectory());
}

function elected(): void {
  people.sendPresence();
  chat.onClientReplaced();
}

function encryptionChanged(notice?: Notice): void {
  devicesVersion.value++;
  if (notice?.type === "lost") notices.toast({ text: t.errors.mls_lost });
  if (notice?.type === "status_changed" && keys.keys.value) inBackground(keys.readKeys());
  for (const conversation of chat.opened.values()) conversation.recipients?.onChanged(notice);
}

function signedOut(): void {
  writeStored("account", undefined, "sessionStorage");
  isSigningOut.value = true;
  // The prompt about a recording can cancel the navigation.
  document.body.replaceChildren();
  location.replace("/");
}
