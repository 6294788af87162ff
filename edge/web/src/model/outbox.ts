// This tab's view of the SDK's outbox, so that the timeline can show pending operations.

import type { ClientEvent, Operation, OutboxEntry } from "@hearth/client";
import { computed, signal } from "@preact/signals";
import { tabs } from "../connection/session.ts";
import { isEmbedded } from "../embed/host.ts";
import { t } from "../text/language.ts";
import { bindDirect, isEncryptedDirect, wasBound } from "./encryption.ts";
import * as inbox from "./inbox.ts";
import { inBackground } from "./schedule.ts";

/**
 * An ack may arrive before its change, so this many acknowledged entries are kept to avoid flicker.
 */
const ACKED_MAX = 32;

export const entries = signal<OutboxEntry[]>([]);
export const pendingCount = computed(
  () => entries.value.filter(({ status }) => status === "queued" || status === "sending").length,
);

let persistRequested = false;

export async function enqueue(operation: Operation, id?: string): Promise<void> {
  const { conversation } = operation;
  if (isEncryptedDirect(conversation) && operation.type !== "message.delete") {
    const shownPeer = inbox.row(conversation)?.counterpart;
    if (!shownPeer) throw new Error(t.e2ee.wrongPeer);
    const bound = bindDirect(conversation, shownPeer);
    // Binding takes the conversation's lock, which a request can hold during an outage.
    if (wasBound(conversation, shownPeer)) inBackground(bound);
    else await bound;
  }
  await tabs.enqueue(operation, id);
  if (!persistRequested && !isEmbedded) navigator.storage?.persist();
  persistRequested = true;
}

export function failures(id: string): OutboxEntry[] {
  return entries.value.filter(
    ({ conversation, status }) => conversation === id && status === "failed",
  );
}

export function apply(event: ClientEvent): void {
  if (event.type === "rewound") entries.value = entries.value.filter(({ ack }) => !ack);
  if (event.type !== "outbox") return;
  const byId = new Map(entries.value.map((entry) => [entry.id, entry]));
  const { id, status } = event.entry;
  // The reason for a delay stays on display during the next attempt.
  byId.set(id, status === "sending" ? { ...event.entry, error: byId.get(id)?.error } : event.entry);
  const all = [...byId.values()].filter(({ status }) => status !== "discarded");
  const old = all.filter(({ ack }) => ack).slice(0, -ACKED_MAX);
  entries.value = all.filter((entry) => !old.includes(entry));
}
