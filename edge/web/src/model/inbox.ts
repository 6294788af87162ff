// The user's conversations: loaded from the cache, then from the edge, then updated by events.

import type {
  ClientEvent,
  GroupPayload,
  InboxEntry,
  JoinedPayload,
  MessagePayload,
  PatchConversationSettings,
} from "@hearth/client";
import { computed, effect, signal } from "@preact/signals";
import { cache, http, me, tabs } from "../connection/session.ts";
import { isEmbedded } from "../embed/host.ts";
import { summaryOf } from "../text/files.ts";
import { foldName } from "../text/names.ts";
import { isEncrypted, isEncryptedDirect, sendRead } from "./encryption.ts";
import { mentionsMe } from "./mentions.ts";
import { isBlocked, matches, nameOf, ownProfile, profile } from "./people.ts";
import { coalesce, inBackground } from "./schedule.ts";
import { unreadIn, unread as unreadThreads } from "./threads.ts";

export type Row = InboxEntry;

/**
 * The edge's inbox lags behind events, so a row changed by an event takes precedence for this long.
 */
const LAG_MS = 5_000;
/** Delay before counts that only the edge can compute are read again. */
const RECOUNT_MS = 2_000;
const PREVIEW_CHARS = 160;
/** Maximum timer delay. Timers pause while the device sleeps, and overflow after 24 days. */
const MUTE_CHECK_MS = 60_000;

const rows = signal(new Map<string, Row>());
const changedAt = new Map<string, number>();
const configuredAt = new Map<string, number>();
const firstPageLoaded = Promise.withResolvers<void>();
const saveSoon = coalesce(300, () => cache.write("inbox", rows.value));
export const refreshSoon = coalesce(500, () => inBackground(refresh()));
const recountSoon = coalesce(RECOUNT_MS, refreshSoon);

/** Updated whenever a mute may have expired, so that the badge and the rows are recomputed. */
const mutesCheckedAt = signal(0);
effect(() => {
  const remainingMs = [...rows.value.values()].map(muteLeftMs).filter((ms) => ms > 0);
  if (remainingMs.length === 0) return;
  const check = () => {
    mutesCheckedAt.value = Date.now();
  };
  const timer = setTimeout(check, Math.min(MUTE_CHECK_MS, ...remainingMs));
  return () => clearTimeout(timer);
});

// An edit can add a mention to a reply without any event that changes the row.
computed(() => unreadThreads.value.reduce((sum, it) => sum + it.mentions, 0)).subscribe((count) => {
  if (count > 0) refreshSoon();
});

export const firstPage = firstPageLoaded.promise;

export const sorted = computed(() =>
  [...rows.value.values()]
    .filter(isShown)
    .sort(
      (a, b) =>
        Number(b.settings.pinned) - Number(a.settings.pinned) || b.last_ts_ms - a.last_ts_ms,
    ),
);

/** The unread count shown in the title and on the app icon. */
export const badge = computed(() =>
  sorted.value.reduce((sum, row) => {
    if (isMuted(row) || row.settings.archived) return sum;
    const count = Math.max(row.mentions, notifyLevel(row) === "all" ? unread(row) : 0);
    return sum + (count || Number(row.settings.marked_unread));
  }, 0),
);

const hasEncrypted = computed(() => sorted.value.some((row) => isEncrypted(row.conversation_id)));

/** Returns whether the user has an encrypted conversation that this page can show. */
export function usesEncryption(): boolean {
  return !isEmbedded && hasEncrypted.value;
}

/** Divides rows into the sections of the sidebar, in their order. */
export function sections(rows: Row[]) {
  return {
    groups: rows.filter(({ kind }) => kind !== "direct"),
    direct: rows.filter(({ kind }) => kind === "direct"),
  };
}

export function row(id: string): Row | undefined {
  const found = rows.value.get(id);
  return found && isShown(found) ? found : undefined;
}

/** Hides the group through which the user's devices exchange their encrypted history. */
function isShown({ name, conversation_id }: Row): boolean {
  return name !== "hearth:archive" || !isEncrypted(conversation_id);
}

export function unread(row: Row): number {
  return row.unread;
}

export function isUnread(row: Row): boolean {
  return row.unread > 0 || row.mentions > 0 || row.settings.marked_unread;
}

export function title(row: Row): string {
  return row.counterpart ? nameOf(row.counterpart) : (row.name ?? "…");
}

export function matchesTitle({ counterpart, name }: Row, query: string): boolean {
  // Only loaded names can match.
  if (counterpart && query) profile(counterpart);
  return counterpart ? matches(counterpart, query) : foldName(name ?? "").includes(foldName(query));
}

/** Returns the conversation's own level, or else the user's default. */
export function notifyLevel({ settings }: Row) {
  return (!settings.own_notify && ownProfile.value?.settings.notify) || settings.notify;
}

export function isMuted(row: Row): boolean {
  return notifyLevel(row) === "none" || muteLeftMs(row) > 0;
}

function muteLeftMs({ settings: { muted_until_ms } }: Row): number {
  return muted_until_ms ? muted_until_ms - Math.max(mutesCheckedAt.value, Date.now()) : 0;
}

export async function restore(): Promise<void> {
  rows.value = new Map([...((await cache.read<Map<string, Row>>("inbox")) ?? []), ...rows.value]);
  rows.subscribe(saveSoon);
}

/** Loads a small page first to fill the screen, then the rest for the filter and the badge. */
export async function refresh(): Promise<void> {
  const since = Date.now() - LAG_MS;
  const isFresh = (id: string) => (changedAt.get(id) ?? 0) > since;
  const missing = new Set(rows.value.keys());
  let cursor: string | undefined;
  do {
    const page = await http.get("/v1/inbox", { query: { cursor, limit: cursor ? 200 : 50 } });
    const next = new Map(rows.value);
    for (const entry of page.conversations.map(withoutPreview).map(withKindOfId)) {
      const id = entry.conversation_id;
      missing.delete(id);
      const old = next.get(id);
      const { settings } = old && (configuredAt.get(id) ?? 0) > since ? old : entry;
      const justLeft = isFresh(id) && !old;
      if (!justLeft) next.set(id, { ...merge(entry, old, isFresh(id)), settings });
    }
    rows.value = next;
    firstPageLoaded.resolve();
    cursor = page.next ?? undefined;
  } while (cursor);
  for (const id of missing) if (!isFresh(id)) remove(id);
}

/** Adds a row for a conversation before the edge's inbox lists it. */
export function addGroup(group: GroupPayload | JoinedPayload): void {
  const { conversation_id, kind, name, head_seq } = group;
  const members = "members" in group ? group.members : [];
  const membership = "joined_seq" in group ? group : members.find(({ user_id }) => user_id === me);
  const other = kind === "direct" ? members.find(({ user_id }) => user_id !== me) : undefined;
  const old = row(conversation_id);
  if (!old) refreshSoon();
  const read_seq = membership ? membership.joined_seq - 1 : head_seq;
  put({
    conversation_id,
    kind,
    head_seq,
    read_seq,
    unread: Math.max(0, head_seq - read_seq),
    mentions: 0,
    last_ts_ms: Date.now(),
    settings: {
      muted_until_ms: null,
      notify: "all",
      archived: false,
      pinned: false,
      marked_unread: false,
    },
    ...old,
    name,
    frozen: group.frozen,
    avatar_media_id: group.avatar_media_id ?? undefined,
    counterpart: other?.user_id ?? old?.counterpart,
  });
}

export function markRead(conversation: string, seq: number): void {
  const old = row(conversation);
  if (!old || (seq <= old.read_seq && !old.settings.marked_unread)) return;
  if (old.settings.marked_unread) {
    const payload = { ...old.settings, marked_unread: false };
    apply({ type: "settings", conversation, payload });
  }
  tabs.call("read", conversation, seq);
  // The edge notifies only the user's other sessions, and all tabs share this one.
  const payload = { user_id: me, kind: "read", seq } as const;
  tabs.post({ kind: "event", event: { type: "receipt", conversation, payload } });
}

export async function markUnread(id: string): Promise<void> {
  // The SDK drops its batched receipt once the mark is set, so the cursor is saved first.
  const seq = row(id)?.read_seq;
  if (seq) await sendRead(id, seq);
  await configure(id, { marked_unread: true });
}

export async function configure(id: string, body: PatchConversationSettings): Promise<void> {
  const payload = await http.patch("/v1/conversations/{id}/settings", { path: { id }, body });
  apply({ type: "settings", conversation: id, payload });
}

export function apply(event: ClientEvent): void {
  // The first read may miss changes made just before the session started.
  if (event.type === "connected") setTimeout(refreshSoon, LAG_MS);
  if (event.type === "blocked") recountSoon();
  if (event.type === "settings") configuredAt.set(event.conversation, Date.now());
  if (!("conversation" in event) || !event.conversation) return;
  const id = event.conversation;
  const old = row(id);
  if (event.type === "joined") {
    addGroup(event.payload);
    if (event.payload.kind === "direct")
      inBackground(http.get("/v1/groups/{id}", { path: { id } }).then(addGroup));
  } else if (event.type === "left") {
    changedAt.set(id, Date.now());
    remove(id);
  } else if (old) {
    const change = changeOf(old, event);
    if (change) put({ ...old, ...change });
  } else if (event.type === "message") refreshSoon();
}

function changeOf(row: Row, event: ClientEvent): Partial<Row> | undefined {
  switch (event.type) {
    case "message":
      return event.payload.seq > (row.last?.seq ?? 0) ? withMessage(row, event.payload) : undefined;
    case "edited":
    case "deleted": {
      // Only the edge knows whether the message was counted, and whom it mentioned.
      if (event.payload.seq > row.read_seq || row.mentions > 0) recountSoon();
      const preview = event.type === "edited" ? event.payload.body.slice(0, PREVIEW_CHARS) : "";
      if (row.last?.seq !== event.payload.seq) return undefined;
      if (event.type === "edited" && event.payload.sender !== row.last.sender) return undefined;
      return { last: { ...row.last, preview, deleted: event.type === "deleted" } };
    }
    case "receipt": {
      const { user_id, kind, seq } = event.payload;
      return user_id === me && kind === "read" ? readUpTo(row, seq) : undefined;
    }
    case "thread":
    case "threadRead":
      if (row.mentions === 0) return undefined;
      recountSoon();
      return { mentions: mentionsLeft(row, row.unread) };
    case "updated":
      return {
        name: event.payload.name ?? row.name,
        frozen: event.payload.frozen ?? row.frozen,
        avatar_media_id: event.payload.avatar_media_id ?? row.avatar_media_id,
      };
    case "settings":
      return { settings: event.payload };
    case "rewound":
      return { head_seq: event.seq, read_seq: Math.min(row.read_seq, event.seq), last: undefined };
  }
}

function withMessage(row: Row, message: MessagePayload): Row {
  const { seq, sender, ts_ms, mentions, thread, recovered, deleted } = message;
  const counts = !deleted && sender !== me && !isBlocked(sender);
  const added = Math.max(0, seq - row.head_seq - (counts ? 0 : 1));
  const next = {
    ...row,
    head_seq: Math.max(row.head_seq, seq),
    last_ts_ms: ts_ms,
    last: { seq, sender, ts_ms, deleted, preview: summaryOf(message).slice(0, PREVIEW_CHARS) },
    unread: row.unread + added,
    mentions: row.mentions + (counts && mentionsMe(mentions) ? 1 : 0),
  };
  return readUpTo(next, sender === me && !thread && !recovered ? seq : 0);
}

function readUpTo(row: Row, seq: number): Row {
  const read_seq = Math.max(row.read_seq, seq);
  const unread = Math.min(row.unread, Math.max(0, row.head_seq - read_seq));
  if (read_seq === row.read_seq || row.mentions === 0) return { ...row, read_seq, unread };
  recountSoon();
  return { ...row, read_seq, unread, mentions: mentionsLeft(row, unread) };
}

/** Estimates the mentions after a read. Those in replies count until their thread is read. */
function mentionsLeft(row: Row, unread: number): number {
  const inThreads = unreadIn(row.conversation_id).reduce((sum, it) => sum + it.mentions, 0);
  return Math.min(row.mentions, unread + inThreads);
}

function merge(entry: InboxEntry, old: Row | undefined, oldIsFresh: boolean): Row {
  const row = old && oldIsFresh && old.head_seq > entry.head_seq ? old : entry;
  const localReadSeq = old && old.read_seq <= row.head_seq ? old.read_seq : 0;
  const isMarked = entry.settings.marked_unread || old?.settings.marked_unread;
  if (localReadSeq > entry.read_seq && !isMarked)
    tabs.call("read", row.conversation_id, localReadSeq);
  // The edge has no preview of an encrypted message, so keep one that an event has delivered.
  const hasPreview = isEncrypted(row.conversation_id) && changedAt.has(row.conversation_id);
  const last = hasPreview && old?.last?.seq === row.last?.seq ? old?.last : row.last;
  return readUpTo({ ...row, last }, Math.max(entry.read_seq, localReadSeq));
}

/** The edge cannot know the text of an encrypted message, so any preview from it is forged. */
function withoutPreview(entry: InboxEntry): InboxEntry {
  if (!entry.last || !isEncrypted(entry.conversation_id)) return entry;
  return { ...entry, last: { ...entry.last, preview: "" } };
}

/** The server must not present an encrypted group as a direct conversation, or the reverse. */
function withKindOfId(row: Row): Row {
  if (isEncryptedDirect(row.conversation_id))
    return { ...row, kind: "direct", name: null, avatar_media_id: undefined };
  return isEncrypted(row.conversation_id) ? { ...row, kind: "group", counterpart: undefined } : row;
}

function put(row: Row): void {
  changedAt.set(row.conversation_id, Date.now());
  rows.value = new Map(rows.value).set(row.conversation_id, withKindOfId(row));
}

function remove(id: string): void {
  rows.value = new Map([...rows.value].filter(([key]) => key !== id));
  cache.delete(id);
}
