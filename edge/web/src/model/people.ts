// Profiles and names. Views request names one by one, and profiles are fetched in
// batches.

import {
  type ClientEvent,
  idList,
  type MePayload,
  type PatchMe,
  type PresenceChoice,
  type UserPayload,
} from "@hearth/client";
import { computed, effect, type Signal, signal } from "@preact/signals";
import { account, cache, http, me, online, scoped, tabs } from "../connection/session.ts";
import { hasFeature } from "../identity/config.ts";
import { whenReachable } from "../reachable.ts";
import { readStored, storedSignal, writeStored } from "../storage/local.ts";
import { isolate, language, t } from "../text/language.ts";
import { ERASED } from "../text/mentions.ts";
import { cleanName, distinguish, foldName, handleOf, isOpaque } from "../text/names.ts";
import { formatShort } from "../text/time.ts";
import { chat } from "./chat.ts";
import { idle } from "./idle.ts";
import { ifAllowed, setRoles } from "./roles.ts";
import { coalesce, inBackground } from "./schedule.ts";

export { ERASED };
/** The id of the application's backend. */
export const APP = "app:";

const PROFILES_MAX = 2_000;
/** Profiles expire because events report only the changes of watched users. */
const PROFILE_TTL_MS = 60_000;
/** A first message can make its sender's profile visible, which takes effect after its delivery. */
const RECHECK_DELAYS_MS = [500, 4_000];
const BATCH = 50;
const DISPLAY_NAME_BYTES = 128;
/** A shorter query would match generated ids by accident. */
const ID_QUERY_MIN = 6;
const LISTED_NAMES_MAX = 3;

/** Whether a user is blocked. Their messages are folded and raise no notifications. */
export const isBlocked: typeof chat.people.isBlocked = (user) => chat.people.isBlocked(user);
/** Whether the tenant lets users list its people and open groups. */
export const hasDirectory = signal(true);
export let availability: Signal<PresenceChoice>;

const profiles = signal(new Map<string, UserPayload>());
const requested = new Set<string>();
const rechecked = new Set<string>();
const fetchQueue: string[] = [];
const fetchSoon = coalesce(50, () => inBackground(fetchQueued()));
const expireSoon = coalesce(PROFILE_TTL_MS, () => {
  requested.clear();
  rechecked.clear();
});
/** The directory folds more letters than `foldName`, so its results count as matches. */
let lastSearch = { query: "", users: [] as string[] };
export const clearProfilesSoon = coalesce(1_000, clearProfiles);

/** Includes the application even before it has posted, so that an imitation gets a handle. */
const names = computed(() =>
  [...new Set([APP, ...profiles.value.keys()])].map((user): [string, string] => [
    user,
    nameOrId(user, profiles.value.get(user)?.display_name),
  ]),
);
const unconfuse = signal((text: string) => text);
const handles = computed(() => distinguish(names.value, unconfuse.value, usernameOf));
// Unicode's table of confusable characters is large, and ASCII names do not need it.
effect(() => {
  if (!names.value.some(([, name]) => /\P{ASCII}/u.test(name))) return;
  const loading = whenReachable("unhomoglyph.js").then(async () => {
    unconfuse.value = (await import("unhomoglyph")).default;
  });
  inBackground(loading);
});

export function sendPresence(): void {
  const choice = availability.value;
  tabs.call("setPresence", choice === "online" && idle.value ? "away" : choice);
}

export function profile(user: string): UserPayload | undefined {
  if (user === ERASED) return undefined;
  if (!requested.has(user) && fetchQueue.length < PROFILES_MAX) {
    requested.add(user);
    fetchQueue.push(user);
    fetchSoon();
    expireSoon();
  }
  return (user === me && chat.people.me.value) || profiles.value.get(user);
}

/** Returns a user's name, followed by their handle if another known user has a similar name. */
export function nameOf(user: string): string {
  const handle = distinguishingHandle(user);
  return handle ? `${plainName(user)} (${handle})` : plainName(user);
}

/** Returns the first few names and the number of the others, for use inside a sentence. */
export function listNames(users: string[]): string {
  const listed = users.slice(0, LISTED_NAMES_MAX).map((user) => isolate(nameOf(user)));
  const others = users.length - listed.length;
  if (others > 0) listed.push(t.morePeople(String(others)));
  return new Intl.ListFormat(language.value).format(listed);
}

/** Returns the username of a built-in account whose profile is cached. */
export function usernameOf(user: string) {
  return profiles.value.get(user)?.username;
}

/** Uses only the cached profile. */
export function isDeactivated(user: string): boolean {
  return profiles.value.get(user)?.deactivated ?? false;
}

/** Returns the number of members without the deactivated ones. */
export function activeCount(group: { member_count: number; deactivated_count?: number }): number {
  return group.member_count - (group.deactivated_count ?? 0);
}

export function distinguishingHandle(user: string): string | undefined {
  return user === APP ? undefined : handles.value.get(user);
}

export function plainName(user: string): string {
  if (user === ERASED) return t.erasedUser;
  // A hook has no profile, and its id is not meaningful to users.
  if (user.startsWith("hook:")) return t.bot;
  const found = profile(user);
  // An account has a name until its erasure, and a directory hides no profile.
  const isNameless = found && !found.display_name && !found.username;
  if (isNameless && user.startsWith("acc_") && hasDirectory.value) return t.erasedUser;
  return nameOrId(user, found?.display_name);
}

function nameOrId(user: string, name?: string | null): string {
  if (user === APP) return cleanName(name ?? "") || t.app.name;
  return (
    cleanName(name ?? usernameOf(user) ?? "") ||
    (isOpaque(user) ? t.unnamedUser(handleOf(user)) : user)
  );
}

/**
 * Returns whether a user's id or cached names match. Unlike `nameOf`, it fetches nothing, so it
 * suits filtering long lists.
 */
export function matches(user: string, query: string): boolean {
  const name = profiles.value.get(user)?.display_name ?? "";
  if (
    name &&
    lastSearch.query === query &&
    lastSearch.users.includes(user) &&
    !user.startsWith(query)
  )
    return true;
  const id = isOpaque(user) && query.length < ID_QUERY_MIN ? "" : user;
  return foldName(`${id} ${name} ${usernameOf(user) ?? ""}`).includes(foldName(query));
}

export function ownPresence() {
  return online.value ? availability.value : "offline";
}

export function presenceText(user: string): string {
  if (profile(user)?.deactivated) return t.deactivated;
  const { state = "offline", last_seen_ms } = chat.people.presence(user).value ?? {};
  return state === "offline" && last_seen_ms
    ? t.lastSeen(formatShort(last_seen_ms))
    : t.presence[state];
}

/** Returns the cached users who have a display name, and therefore certainly exist. */
export function namedUsers(): string[] {
  return [...profiles.value.values()]
    .filter(({ user_id, display_name }) => display_name && user_id !== APP)
    .map(({ user_id }) => user_id);
}

export async function restore(): Promise<void> {
  availability = storedSignal<PresenceChoice>(scoped("availability"), "online");
  effect(sendPresence);
  chat.people.me.subscribe((own) => own && inBackground(onOwnProfile(own)));
  profiles.value = (await cache.read("profiles")) ?? profiles.value;
}

export function refresh(): void {
  requested.clear();
  if (hasFeature("app")) profile(APP);
}

/** Applies the user's own profile when the state has read it. */
async function onOwnProfile(own: MePayload): Promise<void> {
  setRoles(own.roles);
  const name = cleanName(account.name ?? "");
  if (readStored(scoped("listed")) === name) return;
  const { read } = new TextEncoder().encodeInto(name, new Uint8Array(DISPLAY_NAME_BYTES));
  // A provider's access token may lack the name that its ID token has.
  if (name && !own.display_name) await ifAllowed(update({ display_name: name.slice(0, read) }));
  writeStored(scoped("listed"), name);
}

export async function update(body: PatchMe): Promise<void> {
  chat.people.me.value = await http.patch("/v1/users/me", { body });
}

/** Caches no profile, because a stranger's name could load the table of confusable characters. */
export async function probeDirectory(): Promise<void> {
  await fetchDirectory({ limit: 1 });
}

type DirectoryQuery = { query?: string; cursor?: string; limit?: number };

async function fetchDirectory(query: DirectoryQuery) {
  const page = await http.get("/v1/users", { query }).catch((error) => {
    if (error.code !== "forbidden") throw error;
  });
  hasDirectory.value = Boolean(page);
  return page;
}

/** Returns a page of user ids, which is empty if the tenant has turned its directory off. */
export async function readDirectory(query: DirectoryQuery) {
  const page = await fetchDirectory(query);
  if (!page) return { items: [] };
  cacheProfiles(page.users);
  for (const { user_id } of page.users) requested.add(user_id);
  expireSoon();
  return { items: page.users.map(({ user_id }) => user_id), next: page.next };
}

export async function search(query: string): Promise<string[]> {
  const { items: users } = await readDirectory({ query });
  lastSearch = { query, users };
  return users;
}

/** Watches the presence of these users until the result is called, and refetches their profiles. */
export function watch(users: string[]): () => void {
  for (const user of users) refetch(user);
  return chat.people.watch(users);
}

export function apply(event: ClientEvent): void {
  if (event.type === "user" || event.type === "me") cacheProfiles([event.payload]);
  if (event.type === "message") recheck(event.payload.sender);
}

/** Drops the cached profiles. Those on display are fetched again. */
function clearProfiles(): void {
  requested.clear();
  profiles.value = new Map();
  cache.delete("profiles");
}

function refetch(user: string): void {
  requested.delete(user);
  profile(user);
}

/** Refetches the profile of a sender who is shown without a name. */
function recheck(user: string): void {
  if (user === me || rechecked.has(user) || rechecked.size >= PROFILES_MAX) return;
  rechecked.add(user);
  expireSoon();
  for (const delayMs of RECHECK_DELAYS_MS) {
    setTimeout(() => {
      if (profiles.value.get(user)?.display_name === null) refetch(user);
    }, delayMs);
  }
}

async function fetchQueued(): Promise<void> {
  while (fetchQueue.length > 0) {
    const ids = idList(fetchQueue.splice(0, BATCH));
    cacheProfiles((await http.get("/v1/users", { query: { ids } })).users);
  }
}

function cacheProfiles(users: UserPayload[]): void {
  const all = [...profiles.value.values(), ...users].slice(-PROFILES_MAX);
  profiles.value = new Map(all.map((user) => [user.user_id, user]));
  cache.write("profiles", profiles.value);
}
