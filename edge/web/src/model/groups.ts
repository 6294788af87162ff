// Finds the group to which a `#name` refers. Anyone can create a group of any name, so a message
// records in `meta.groups` which ones its author meant.

import type { GroupEntry } from "@hearth/client";
import { computed, signal } from "@preact/signals";
import { http } from "../connection/session.ts";
import { onlyConversation } from "../embed/host.ts";
import { openId } from "../route.ts";
import { splitAtGroups } from "../text/mentions.ts";
import { inbox } from "./chat.ts";
import { isEncrypted } from "./encryption.ts";
import { hasDirectory } from "./people.ts";
import { coalesce, inBackground } from "./schedule.ts";

export interface GroupLink {
  name: string;
  /** In a message, only the end of a private group's id. */
  id: string;
  /** Whether those who are not members can follow the link too. */
  open: boolean;
}

const PAGE = 100;
const PAGES_MAX = 10;
const TTL_MS = 60_000;
/** So many links fit into `meta`, whatever their names. */
const LINKS_MAX = 6;
/** Enough of an id that nobody can create a group with the same end. */
const ID_END_CHARS = 12;

const openGroups = signal<GroupEntry[] | undefined>(undefined);
/** When a group got a name, by its id followed by that name. It is infinite until that is known. */
const namedMs = signal<Record<string, number>>({});
let readAt = -Infinity;
let newestSentMs = 0;
const readSoon = coalesce(2_000, () => inBackground(readOpenGroups()));

/** As one text, so that a new message does not render the older ones again. */
const ownGroups = computed(() => {
  const named = inbox.sorted.value.filter(({ name }) => name);
  return JSON.stringify(
    named.map((it) => [it.conversation_id, it.name, it.join_policy === "open"]).sort(),
  );
});
const known = computed(() => {
  const open = openGroups.value?.map((it) => [it.conversation_id, it.name, true]) ?? [];
  const all: [string, string, boolean][] = [...open, ...JSON.parse(ownGroups.value)];
  return [...new Map(all.map(([id, name, open]) => [id, { name, id, open }])).values()];
});

/** Returns the tenant's open groups, and then the user's private ones. */
export function knownGroups(): GroupLink[] {
  if (onlyConversation.value) return [];
  if (hasDirectory.value && performance.now() > readAt + TTL_MS) inBackground(readOpenGroups());
  return known.value;
}

/** Another client may have written anything to `meta`. */
function recordIn(meta: unknown): GroupLink[] | undefined {
  const links = (meta as { groups?: unknown } | undefined)?.groups;
  if (!Array.isArray(links)) return undefined;
  return links.filter((it) => typeof it?.name === "string" && /^\w+$/.test(it.id));
}

export function linksIn(meta: unknown): GroupLink[] {
  return recordIn(meta) ?? [];
}

/** Adds a text's links to `meta`: those that were `picked`, and those whose name is unambiguous. */
export function withLinks(meta: unknown, text: string, picked: GroupLink[]): unknown {
  const isListed = openGroups.value || !hasDirectory.value;
  const all = [...picked, ...(isListed && text.includes("#") ? knownGroups() : [])];
  const links = splitAtGroups(text, all).flatMap(({ name }) => {
    const [first, other] = rivals(name, all);
    return named(name, picked)[0] ?? (first && !other ? first : []);
  });
  const groups = [...new Set(links)]
    .slice(0, LINKS_MAX)
    .map((it) => (it.open ? it : { ...it, id: it.id.slice(-ID_END_CHARS) }));
  const isObject = meta === undefined || meta?.constructor === Object;
  // An empty list records that the author's names meant no group.
  const hasName = isListed && /#\p{L}/u.test(text);
  return isObject && (hasName || groups.length > 0 || recordIn(meta))
    ? { ...(meta as object), groups }
    : meta;
}

/** Returns the id of the group to which a name in a message links for this user, if there is one. */
export function targetOf(name: string, meta: unknown, sentMs: number): string | undefined {
  const [meant] = named(name, linksIn(meta));
  if (meant?.open) return meant.id;
  if (meant) return knownGroups().find(({ id }) => id.slice(-ID_END_CHARS) === meant.id)?.id;
  if (recordIn(meta) || (hasDirectory.value && !openGroups.value)) return undefined;
  const earlier = named(name, knownGroups()).filter((it) => timeOfName(it) <= sentMs);
  const [only, other] = rivals(name, earlier);
  return other ? undefined : only?.id;
}

/** Reads the open groups again if a message with an unknown name is newer than all before it. */
export function onUnknownName(sentMs: number): void {
  if (openGroups.value && sentMs > newestSentMs) readSoon();
  newestSentMs = Math.max(newestSentMs, sentMs);
}

function named(name: string | undefined, groups: GroupLink[]): GroupLink[] {
  return groups.filter((it) => it.name.toLowerCase() === name?.toLowerCase());
}

/** A group that everyone joins automatically wins, because only an admin can make one. */
function rivals(name: string | undefined, groups: GroupLink[]): GroupLink[] {
  const all = named(name, groups);
  const isDefault = (id: string) =>
    openGroups.value?.some((it) => it.auto_join && it.conversation_id === id);
  return all.some(({ id }) => isDefault(id)) ? all.filter(({ id }) => isDefault(id)) : all;
}

function timeOfName({ id, name }: GroupLink): number {
  const listed = openGroups.value?.find((it) => it.conversation_id === id && it.name === name);
  if (listed) return listed.named_ms;
  // The request would reveal part of an encrypted message.
  if (!(id + name in namedMs.value) && !isEncrypted(openId() ?? ""))
    inBackground(readTimeOfName(id, name));
  return namedMs.value[id + name] ?? Infinity;
}

async function readTimeOfName(id: string, name: string): Promise<void> {
  namedMs.value[id + name] = Infinity;
  const group = await http.get("/v1/groups/{id}", { path: { id } });
  namedMs.value = { ...namedMs.value, [id + group.name]: group.named_ms ?? Infinity };
}

/** Lists all of them, because a query would reveal part of an encrypted message. */
async function readOpenGroups(): Promise<void> {
  readAt = performance.now();
  const groups = [];
  let cursor: string | undefined;
  for (let pages = 0; pages === 0 || (cursor && pages < PAGES_MAX); pages++) {
    const page = await http.get("/v1/groups", { query: { cursor, limit: PAGE } });
    groups.push(...page.groups);
    cursor = page.next ?? undefined;
  }
  openGroups.value = groups;
}
