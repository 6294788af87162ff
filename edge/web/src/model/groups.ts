// Finds the groups to which `#name` refers: those of the user, and the tenant's open groups.

import type { GroupEntry } from "@hearth/client";
import { computed, signal } from "@preact/signals";
import { http } from "../connection/session.ts";
import { onlyConversation } from "../embed/host.ts";
import { inbox } from "./chat.ts";
import { hasDirectory } from "./people.ts";
import { inBackground } from "./schedule.ts";

const PAGE = 100;
const PAGES_MAX = 10;
const TTL_MS = 60_000;

const openGroups = signal<GroupEntry[]>([]);
let readAt = -Infinity;

/** As one text, so that a new message does not render the older ones again. */
const ownGroups = computed(() => {
  const named = inbox.sorted.value.filter(({ name }) => name);
  return JSON.stringify(named.map(({ name, conversation_id }) => [name, conversation_id]).sort());
});
const idsByName = computed(() => {
  const open = openGroups.value.map(({ name, conversation_id }) => [name, conversation_id]);
  const all: [string, string][] = [...open, ...JSON.parse(ownGroups.value)];
  return new Map(all.sort(([a], [b]) => b.length - a.length));
});

/** Returns the ids by name, longest first. The user's own group wins over an open namesake. */
export function groupsByName(): Map<string, string> {
  if (onlyConversation.value) return new Map();
  if (hasDirectory.value && performance.now() > readAt + TTL_MS) {
    readAt = performance.now();
    inBackground(readOpenGroups());
  }
  return idsByName.value;
}

/** Lists all of them, because a query would reveal part of an encrypted message. */
async function readOpenGroups(): Promise<void> {
  const groups = [];
  let cursor: string | undefined;
  for (let pages = 0; pages === 0 || (cursor && pages < PAGES_MAX); pages++) {
    const page = await http.get("/v1/groups", { query: { cursor, limit: PAGE } });
    groups.push(...page.groups);
    cursor = page.next ?? undefined;
  }
  openGroups.value = groups;
}
