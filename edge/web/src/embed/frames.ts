// The frames of one user in a host's page share a session, as tabs do. Their elements relay the
// messages and choose the leader, because a frame may be denied Web Locks, and a BroadcastChannel
// would reach other pages.

import { MemoryStore } from "@hearth/client";
import type { TabMessage } from "../connection/messages.ts";
import { postToHost } from "./host.ts";

export const frames = {
  onmessage: null as ((event: { data: TabMessage }) => void) | null,
  onLeader(_isLeader: boolean): void {},
  /** Every frame has a copy of the outbox, because the host can remove the leader at any time. */
  store: new MemoryStore(),

  postMessage(message: TabMessage): void {
    copyOutbox(message);
    postToHost({ type: "relay", message });
  },

  receive(message: TabMessage): void {
    copyOutbox(message);
    frames.onmessage?.({ data: message });
  },

  requestLead(steal: boolean): void {
    postToHost({ type: "lead", steal });
  },
};

function copyOutbox(message: TabMessage): void {
  if (message.kind !== "event" || message.event.type !== "outbox") return;
  const { entry } = message.event;
  if (entry.status === "acked" || entry.status === "discarded") void frames.store.delete(entry.id);
  else if (entry.status !== "sending") void frames.store.put(entry);
}
