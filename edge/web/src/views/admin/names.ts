// Names for the ids in administrative records. The audit log, holds and erasures identify a user
// only by a hash, the subject, so the page hashes the ids that it can list.

import type { ReadPage } from "@hearth/client/state";
import { signal } from "@preact/signals";
import { account, http, me, scoped } from "../../connection/session.ts";
import { config } from "../../identity/config.ts";
import { inbox } from "../../model/chat.ts";
import { namedUsers, nameOf } from "../../model/people.ts";
import { ifAllowed, isAdmin } from "../../model/roles.ts";
import { inBackground } from "../../model/schedule.ts";
import { readStored } from "../../storage/local.ts";
import { ta } from "../../text/admin.ts";
import { t } from "../../text/language.ts";

const PAGE = 200;
const PAGES_MAX = 50;
const INDEX_TTL_MS = 60_000;
const SUBJECT_BYTES = 16;
const SHORT_ID_CHARS = 6;

const usersBySubject = new Map<string, string>();
/** Notifies views of additions to `usersBySubject`, which is too large to copy for each page. */
const indexedCount = signal(0);
/** The subjects that were shown without a name. */
const wanted = new Set<string>();
const erased = signal(new Set<string | undefined>());
const scans = [scanOf(readUserPage), scanOf(readAccountPage)];
let isIndexing = false;
let indexedMs = 0;
const groupNames = signal(new Map<string, string | null | undefined>());
const requestedGroups = new Set<string>();

/** The stored name is missing until the first connection after a sign-in. */
function tenant(): string {
  return readStored<string>(scoped("tenant")) ?? account.tenant ?? "";
}

export function hasAccounts(): boolean {
  return config.value?.accounts?.includes(tenant()) ?? false;
}

/** Reads up to 10,000 accounts, because the server cannot search them. */
export function readAccounts(cursor?: string) {
  return readPages(readAccountPage, cursor);
}

/** Resolves to `undefined` for a user of an identity provider. */
export async function readAccount(user: string) {
  if (hasAccounts()) return ifAllowed(http.get("/v1/accounts/{user}", { path: { user } }));
}

async function readAccountPage(cursor?: string) {
  if (!hasAccounts() || !isAdmin.value) return { items: [] };
  const { accounts, next } = await http.get("/v1/accounts", { query: { cursor, limit: PAGE } });
  return { items: accounts, next };
}

async function readUserPage(cursor?: string) {
  const { users, next } = await http.get("/v1/users", { query: { cursor, limit: PAGE } });
  return { items: users, next };
}

export async function readSuspensions() {
  const { items } = await readPages(async (cursor) => {
    const page = await http.get("/v1/moderation/suspensions", { query: { cursor } });
    return { items: page.suspensions, next: page.next };
  });
  return { suspensions: items };
}

async function readPages<T>(read: ReadPage<T>, cursor?: string) {
  let page = await read(cursor);
  const items = [...page.items];
  for (let count = 1; page.next && count < PAGES_MAX; count++) {
    page = await read(page.next);
    items.push(...page.items);
  }
  return { items, next: page.next };
}

export function subjectName(subject: string): string {
  void indexedCount.value;
  const user = usersBySubject.get(subject);
  const shortId = subject.slice(0, SHORT_ID_CHARS);
  if (erased.value.has(subject)) return `${t.erasedUser} (${shortId})`;
  if (user) return nameOf(user);
  const isDue = !wanted.has(subject) || Date.now() - indexedMs > INDEX_TTL_MS;
  wanted.add(subject);
  if (isDue && !isIndexing) inBackground(indexWanted());
  return t.unnamedUser(shortId);
}

export async function indexSubjects(users: string[]): Promise<void> {
  const prefix = `${tenant()}\0`;
  const entry = async (user: string) => {
    const hash = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(prefix + user));
    const bytes = [...new Uint8Array(hash, 0, SUBJECT_BYTES)];
    return [bytes.map((byte) => byte.toString(16).padStart(2, "0")).join(""), user] as const;
  };
  const entries = await Promise.all(users.map(entry));
  for (const [subject, user] of entries) usersBySubject.set(subject, user);
  indexedCount.value = usersBySubject.size;
}

/** Also records whose names are gone. */
export async function readErasures(cursor?: string) {
  const { erasures, next } = await http.get("/v1/erasures", { query: { cursor } });
  markErased(erasures.filter(({ hidden_ms }) => hidden_ms));
  return { items: erasures, next };
}

export function markErased(done: { subject?: string; conversation_id?: string }[]): void {
  erased.value = new Set([...erased.value, ...done.map((it) => it.subject ?? it.conversation_id)]);
}

async function indexWanted(): Promise<void> {
  isIndexing = true;
  // Each source needs another role or service, so some may fail.
  await Promise.allSettled([
    indexSubjects([me, ...namedUsers()]),
    http.get("/v1/bots").then(({ bots }) => indexUsers(bots)),
    readSuspensions().then(({ suspensions }) => indexUsers(suspensions)),
    readPages(readErasures),
  ]);
  await Promise.allSettled(scans.map((resume) => resume()));
  indexedMs = Date.now();
  isIndexing = false;
}

/** Returns a function that indexes a list from where it last stopped, until no name is missing. */
function scanOf(read: ReadPage<{ user_id: string }>): () => Promise<void> {
  const isMissing = (subject: string) => !usersBySubject.has(subject) && !erased.value.has(subject);
  let cursor: string | undefined;
  return async () => {
    // A resumed scan wraps around, because a new user may be on an earlier page.
    let passes = cursor ? 2 : 1;
    while (passes > 0 && [...wanted].some(isMissing)) {
      const { items, next } = await read(cursor);
      await indexUsers(items);
      cursor = next ?? undefined;
      if (!cursor) passes--;
    }
  };
}

function indexUsers(users: { user_id: string }[]): Promise<void> {
  return indexSubjects(users.map(({ user_id }) => user_id));
}

export function groupName(id: string): string {
  const shortId = id.slice(-SHORT_ID_CHARS);
  if (erased.value.has(id)) return `${ta.erasedGroup} (${shortId})`;
  const name = inbox.row(id)?.name ?? groupNames.value.get(id);
  if (!name && !requestedGroups.has(id)) {
    requestedGroups.add(id);
    const request = http.get("/v1/groups/{id}", { path: { id } });
    inBackground(request.then((group) => rememberGroups([group])));
  }
  return name ?? ta.unnamedConversation(shortId);
}

/** Lists all groups for a tenant admin, and the open ones for others. */
export async function readGroups(text: string, cursor?: string) {
  const query = { query: text || undefined, all: isAdmin.value, cursor };
  const { groups, next } = await http.get("/v1/groups", { query });
  rememberGroups(groups);
  return { items: groups, next };
}

function rememberGroups(groups: { conversation_id: string; name: string | null }[]): void {
  const entries = groups.map(({ conversation_id, name }) => [conversation_id, name] as const);
  groupNames.value = new Map([...groupNames.value, ...entries]);
}
