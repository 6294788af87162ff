// Typing indicators and streamed replies. Both expire automatically, so the lists stay short.

import type { ClientEvent } from "@hearth/client";
import { type Draft, Drafts } from "@hearth/client/drafts";
import { signal } from "@preact/signals";
import { me } from "../connection/session.ts";
import { isBlocked } from "./people.ts";

const entries = signal<{ conversation: string; user: string }[]>([]);

const drafts = signal<Draft[]>([]);
const reassembly = new Drafts((all) => {
  drafts.value = all;
});

export function draftsIn(id: string): Draft[] {
  return drafts.value.filter(
    ({ conversation, sender }) => conversation === id && !isBlocked(sender),
  );
}

export function typingUsers(id: string): string[] {
  const users = entries.value
    .filter(({ conversation }) => conversation === id)
    .map(({ user }) => user);
  return [...new Set([...users, ...draftsIn(id).map(({ sender }) => sender)])].sort();
}

export function apply(event: ClientEvent): void {
  reassembly.apply(event);
  if (event.type === "message") stop(event.conversation, event.payload.sender);
  if (event.type !== "typing" || event.payload.user_id === me) return;
  if (isBlocked(event.payload.user_id)) return;
  const entry = { conversation: event.conversation, user: event.payload.user_id };
  stop(entry.conversation, entry.user);
  if (event.payload.state === "stop" || event.payload.draft) return;
  entries.value = [...entries.value, entry];
  setTimeout(() => {
    if (entries.value.includes(entry)) stop(entry.conversation, entry.user);
  }, event.payload.expires_ms);
}

function stop(conversation: string, user: string): void {
  const rest = entries.value.filter(
    (entry) => entry.conversation !== conversation || entry.user !== user,
  );
  if (rest.length < entries.value.length) entries.value = rest;
}
