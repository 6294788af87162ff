// An open conversation: its group, timeline, open thread and receipts. It renders from the cache
// first, then follows the server from the cached cursor.

import {
  type ClientEvent,
  type Cursor,
  type GroupPayload,
  HearthError,
  type MessagePayload as Message,
  type Page,
} from "@hearth/client";
import { batch, computed, signal, untracked } from "@preact/signals";
import { cache, http, me, tabs } from "../connection/session.ts";
import { navigate, openId, paths } from "../route.ts";
import { Activity, type Position } from "./activity.ts";
import { applyChange, type Change } from "./changes.ts";
import { awaitsKeys, decryptPage, isEncrypted } from "./encryption.ts";
import { visible } from "./focus.ts";
import * as inbox from "./inbox.ts";
import { isBlocked } from "./people.ts";
import { Receipts } from "./receipts.ts";
import { Recipients } from "./recipients.ts";
import { coalesce, inBackground } from "./schedule.ts";
import * as threads from "./threads.ts";
import { MESSAGES_MAX, PAGE, type Target, Timeline, type Window } from "./timeline.ts";

/** The pages of changes read for each page of messages. Those of a channel are mostly hidden. */
const ACTIVITY_REQUESTS: Record<string, number> = { channel: 1, group: 5 };
/** A timed mute ends without an event. */
const MUTE_CHECK_MS = 30_000;
/** A malformed id gives `bad_request`. */
const UNAVAILABLE = ["not_a_member", "not_found", "bad_request"];

export interface Cached {
  window: Window;
  cursor: Cursor;
  group?: GroupPayload;
}

export class Conversation {
  readonly group = computed(() => {
    const listed = this.listedGroup.value;
    return listed && this.recipients ? this.recipients.correct(listed) : listed;
  });
  /** Present if the conversation is encrypted. */
  readonly recipients?: Recipients;
  readonly timeline: Timeline;
  readonly receipts: Receipts;
  readonly activity: Activity;
  /** True while an admin has muted the user. */
  readonly muted = signal(false);
  /** True if the user is not a member or the conversation does not exist. */
  readonly unavailable = signal(false);
  readonly role = computed(
    () => this.group.value?.members.find(({ user_id }) => user_id === me)?.role ?? "member",
  );
  readonly frozen = computed(() => Boolean(this.group.value?.frozen));
  readonly isReadOnly = computed(() => this.muted.value || this.frozen.value);
  readonly canModerate = computed(() => this.role.value !== "member" && !this.isReadOnly.value);
  readonly mayPost = computed(() => this.roleMayPost.value && !this.isReadOnly.value);

  /** The group as the server describes it. */
  private readonly listedGroup = signal<GroupPayload | undefined>(undefined);
  private readonly roleMayPost = computed(
    () => this.group.value?.post_policy !== "admins" || this.role.value !== "member",
  );
  private openThread?: Timeline;
  /** All changes up to this cursor have been applied to the window. */
  private cursor?: Cursor;
  /** Quoted and pinned messages from outside the window. */
  private readonly quoted = signal<Message[]>([]);
  private readonly requestedSeqs = new Set<number>();
  private groupRequestId = 0;
  private pendingTarget?: Target;
  /** The message at which the user marked the conversation as unread. */
  private markedSeq?: number;
  private activityFailed = false;
  private readonly checkMuteSoon = coalesce(MUTE_CHECK_MS, () => {
    if (openId() === this.id) inBackground(this.readMuted());
  });
  private readonly saveSoon = coalesce(300, () => this.save());
  private readonly readGroupSoon = coalesce(150, () => inBackground(this.readGroup()));
  private readonly resetSoon = coalesce(500, () => this.reset({ seq: this.timeline.position }));

  constructor(readonly id: string) {
    this.timeline = new Timeline((page) => this.readPage(page), me);
    this.activity = new Activity(
      (query) => http.get("/v1/conversations/{id}/changes", { path: { id }, query }),
      me,
    );
    if (isEncrypted(id))
      this.recipients = new Recipients(id, {
        messages: () => this.loadedMessages(),
        reload: this.resetSoon,
      });
    this.receipts = new Receipts(id, this.recipients);
    this.timeline.window.subscribe(this.saveSoon);
  }

  /**
   * Opens the conversation at the previous position, or else at the first unread message or the
   * end.
   */
  async enter(): Promise<void> {
    this.readGroupSoon();
    inBackground(this.receipts.refresh());
    this.recipients?.retryUnavailable();
    if (!this.cursor) await this.restore();
    if (!this.cursor && !inbox.row(this.id)) await inbox.firstPage;
    const row = inbox.row(this.id);
    this.timeline.firstUnread.value = row && inbox.unread(row) > 0 ? row.read_seq + 1 : undefined;
    const marked = row?.settings.marked_unread ? this.markedSeq : undefined;
    if (marked) this.timeline.firstUnread.value = marked;
    const target = this.pendingTarget ?? {
      seq: marked ?? this.timeline.position ?? this.timeline.firstUnread.value,
    };
    await (this.cursor ? this.timeline.jump(target) : this.reload(target));
    if (this.pendingTarget === target) this.pendingTarget = undefined;
  }

  /** Navigates to a message from any view. A reply opens in its thread. */
  async reveal(seq: number, { replace = false } = {}): Promise<void> {
    const message = this.timeline.find(seq) ?? (await readMessage(this.id, seq));
    if (!message) throw new HearthError({ code: "not_found", message: "no such message" });
    const root = this.timeline.shows(message) ? undefined : message.thread;
    const isOpen = openId() === this.id;
    const target = { seq, focus: true, highlight: true };
    this.pendingTarget = root ? { seq: root } : target;
    navigate(root ? paths.thread(this.id, root) : paths.conversation(this.id), { replace });
    // If the conversation was not open, its new view calls `enter`.
    await Promise.all([isOpen && this.enter(), root && this.thread(root).jump(target)]);
  }

  /** Records that the user has seen a timeline up to this message. */
  markRead({ thread }: Timeline, seq: number): void {
    if (this.recipients && !this.recipients.mayMarkRead(seq)) return;
    const { messages = [] } = this.timeline.window.value ?? {};
    if (!thread) {
      const next = messages.find((message) => message.seq > seq && this.timeline.shows(message));
      inbox.markRead(this.id, next ? next.seq - 1 : (messages.at(-1)?.seq ?? seq));
      // Replies whose root has expired or is hidden are read here.
      const seen = messages.filter((message) => message.seq <= seq && this.timeline.shows(message));
      for (const { seq: root } of threads.unreadIn(this.id)) {
        const last = seen.findLast((message) => message.thread === root);
        if (last) inBackground(threads.markRead(this.id, root, last.seq));
      }
      return;
    }
    inBackground(threads.markRead(this.id, thread, seq));
    // The read cursor must not pass an unread message outside the thread.
    let readSeq = inbox.row(this.id)?.read_seq ?? 0;
    for (const message of messages) {
      const isSeen = (message.thread ?? message.seq) === thread && message.seq <= seq;
      if (message.seq === readSeq + 1 && (isSeen || !countsAsUnread(message))) readSeq++;
    }
    inbox.markRead(this.id, readSeq);
  }

  /** Marks the conversation as unread, and closes it because reading would clear the mark. */
  markUnread(seq: number): Promise<void> {
    this.markedSeq = seq;
    navigate(paths.home);
    return inbox.markUnread(this.id);
  }

  /**
   * Reloads the state that `sync` does not deliver, and retries reads that failed while offline.
   */
  refresh(): void {
    this.readGroupSoon();
    this.requestedSeqs.clear();
    inBackground(this.receipts.refresh());
    if (this.activityFailed) this.readWindowActivity();
    if (!this.cursor) inBackground(this.enter());
    if (this.openThread) inBackground(this.openThread.retry());
  }

  follow(): void {
    if (this.cursor) tabs.call("follow", this.id, this.cursor);
  }

  thread(seq: number): Timeline {
    if (this.openThread?.thread !== seq) {
      const path = { id: this.id, seq };
      const read = (query: Page) =>
        http
          .get("/v1/conversations/{id}/threads/{seq}/messages", { path, query })
          .then((page) => decryptPage(this.id, page));
      this.openThread = new Timeline(read, me, seq);
      const unread = untracked(
        () => threads.unreadThread(this.id, seq) && threads.readSeq(this.id, seq) + 1,
      );
      this.openThread.firstUnread.value = unread;
      inBackground(this.openThread.load({ seq: unread }));
    }
    return this.openThread;
  }

  /** Forgets a thread's position, so that it next opens at its first unread reply. */
  closeThread(seq: number): void {
    if (this.openThread?.thread === seq) this.openThread = undefined;
  }

  /**
   * Returns a message by seq. A message outside the window is fetched, and the calling view then
   * renders again.
   */
  message(seq: number): Message | undefined {
    const found =
      this.timeline.find(seq) ?? this.quoted.value.find((message) => message.seq === seq);
    if (!found && !this.requestedSeqs.has(seq)) inBackground(this.readQuoted(seq));
    return found;
  }

  apply(event: ClientEvent): void {
    switch (event.type) {
      case "message":
      case "edited":
      case "deleted":
      case "reaction":
      case "updated":
        this.handleChange(event);
        break;
      case "receipt":
        this.receipts.apply(event.payload);
        break;
      case "outdated":
        this.reset({ seq: this.timeline.position });
        break;
      case "rewound":
        this.receipts.rewind(event.seq);
        this.reset();
        break;
      case "joined":
        if (this.unavailable.value) this.reset();
        break;
      case "left":
        // Invalidate any response in flight, so that it cannot restore the conversation.
        this.groupRequestId++;
        // A user who rejoins starts at the end, not at their former position.
        inBackground(this.timeline.jump());
        this.unavailable.value = true;
    }
  }

  private loadedMessages(): Message[] {
    const windows = [this.timeline, this.openThread].map((it) => it?.window.value?.messages ?? []);
    return [...windows.flat(), ...this.quoted.value];
  }

  private handleChange(change: Change): void {
    const { type, payload } = change;
    if (type === "updated" || (type === "deleted" && payload.pins)) this.readGroupSoon();
    if (type === "deleted" && payload.thread && this.timeline.find(payload.thread))
      inBackground(this.recountReplies(payload.thread, payload.ver));
    if (type === "updated") this.activity.add(payload);
    this.openThread?.apply(change);
    const ver = this.cursor?.ver ?? 0;
    if (payload.ver <= ver) return;
    // Messages have expired, or an erasure has rewritten them.
    if (type === "updated" && (payload.first_seq || payload.rewritten)) this.resetSoon();
    // The cursor never skips a gap: a live change may arrive before those that `follow` requested.
    if (this.cursor && payload.ver === ver + 1) {
      const position = type === "message" ? payload : this.cursor;
      this.cursor = { seq: position.seq, epoch: payload.epoch, ver: payload.ver };
    }
    if (type === "message" && !visible.value && inbox.row(this.id)?.read_seq === payload.seq - 1) {
      this.timeline.firstUnread.value = payload.seq;
    }
    this.timeline.apply(change);
    this.quoted.value = this.quoted.value.map((message) => applyChange(message, change, me));
  }

  private reset(target: Target = {}): void {
    this.cursor = undefined;
    this.unavailable.value = false;
    this.quoted.value = [];
    this.activity.clear();
    this.timeline.clearChanges();
    this.openThread?.clearChanges();
    // The reload fails if the thread's root has expired.
    this.openThread?.show({ messages: [], hasOlder: false, hasNewer: true }, 0);
    this.readGroupSoon();
    inBackground(
      Promise.all([cache.delete(this.id), this.reload(target), this.openThread?.load()]),
    );
  }

  private async reload(target: Target): Promise<void> {
    const { head_seq: seq, ver, messages } = await this.timeline.load(target);
    this.cursor = { seq, ver, epoch: messages.find((message) => message.seq === seq)?.epoch };
    this.follow();
  }

  private async restore(): Promise<void> {
    const cached = await cache.read<Cached>(this.id);
    if (!cached || this.cursor) return;
    // If the cache is far behind, loading one page is cheaper than replaying all missed changes.
    if ((inbox.row(this.id)?.head_seq ?? 0) > cached.cursor.seq + MESSAGES_MAX) return;
    this.cursor = cached.cursor;
    batch(() => {
      this.listedGroup.value ??= cached.group;
      this.timeline.show(cached.window, cached.cursor.ver ?? 0);
    });
    this.readWindowActivity();
    this.follow();
  }

  private save(): void {
    if (openId() === this.id) this.recipients?.retryUnavailable();
    const window = this.timeline.window.value;
    if (!window || window.hasNewer || !this.cursor || this.unavailable.value) return;
    if (window.messages.some(awaitsKeys)) return;
    cache.write(this.id, { window, cursor: this.cursor, group: this.group.value } satisfies Cached);
  }

  private async readPage(query: Page) {
    const page = await readHistory(this.id, query);
    const boundary = this.timeline.find(query.before ?? query.after ?? 0);
    const isLast = (page.messages.at(-1)?.seq ?? 0) === page.head_seq;
    const head = isLast ? [{ seq: page.head_seq, ver: page.ver }] : [];
    this.readActivity([...page.messages, ...(boundary ? [boundary] : []), ...head]);
    return page;
  }

  private readWindowActivity(): void {
    const { messages = [], hasNewer } = this.timeline.window.value ?? {};
    const head = hasNewer ? [] : [{ seq: messages.at(-1)?.seq ?? 0, ver: this.timeline.ver }];
    this.activityFailed = false;
    this.readActivity([...messages, ...head]);
  }

  private readActivity(positions: Position[]): void {
    const creation = positions.some(({ seq }) => seq <= 1) ? [{ seq: 0, ver: 1 }] : [];
    const sorted = [...creation, ...positions].sort((a, b) => a.ver - b.ver);
    const kind = inbox.row(this.id)?.kind ?? "group";
    this.activity.load(sorted, ACTIVITY_REQUESTS[kind] ?? 0).catch(() => {
      this.activityFailed = true;
    });
  }

  private async readMuted(): Promise<void> {
    const requestId = this.groupRequestId;
    const canBeMuted =
      this.group.value?.kind !== "direct" && this.roleMayPost.value && !this.frozen.value;
    try {
      const path = { id: this.id };
      const muted =
        canBeMuted && !(await http.get("/v1/groups/{id}/permissions", { path })).may_post;
      if (requestId === this.groupRequestId) this.muted.value = muted;
    } finally {
      if (this.muted.value) this.checkMuteSoon();
    }
  }

  /** Reloads the root of a thread, whose count may or may not reflect a deletion already. */
  private async recountReplies(seq: number, at_least_ver: number): Promise<void> {
    const { messages, ver } = await readHistory(this.id, {
      after: seq - 1,
      limit: 1,
      at_least_ver,
    });
    if (messages[0]) this.timeline.replace(messages[0], ver);
  }

  private async readQuoted(seq: number): Promise<void> {
    this.requestedSeqs.add(seq);
    const message = await readMessage(this.id, seq);
    if (!message) return;
    this.requestedSeqs.delete(seq);
    this.quoted.value = [...this.quoted.value, message].slice(-2 * PAGE);
  }

  private async readGroup(): Promise<void> {
    const requestId = ++this.groupRequestId;
    this.recipients?.readSoon();
    const knownSeq = this.cursor?.seq ?? 0;
    try {
      const group = await fetchFullGroup(this.id);
      if (requestId !== this.groupRequestId) return;
      this.listedGroup.value = group;
      const own = group.members.find(({ user_id }) => user_id === me);
      this.timeline.firstVisibleSeq.value =
        own && group.history_visibility === "joined" ? own.joined_seq : 1;
      inBackground(this.readMuted());
      inbox.addGroup(group);
      this.saveSoon();
      // Start over if the user has rejoined, or if the server has fewer messages than the cache.
      if (this.unavailable.value || group.head_seq < knownSeq) this.reset();
    } catch (error) {
      if (!(error instanceof HearthError && UNAVAILABLE.includes(error.code))) throw error;
      if (requestId === this.groupRequestId) this.unavailable.value = true;
    }
  }
}

export async function readHistory(id: string, query: Page & { at_ms?: number }) {
  const path = { id };
  return decryptPage(id, await http.get("/v1/conversations/{id}/messages", { path, query }));
}

export async function readMessage(id: string, seq: number): Promise<Message | undefined> {
  const { messages } = await readHistory(id, { after: seq - 1, limit: 1 });
  return messages.find((message) => message.seq === seq);
}

function countsAsUnread({ sender, deleted }: Message): boolean {
  return sender !== me && !deleted && !isBlocked(sender);
}

async function fetchFullGroup(id: string, members_after?: string): Promise<GroupPayload> {
  const group = await http.get("/v1/groups/{id}", { path: { id }, query: { members_after } });
  if (group.members_next)
    group.members.push(...(await fetchFullGroup(id, group.members_next)).members);
  return group;
}

const OPENED_MAX = 5;

/**
 * The conversations in memory, with the most recently used one last. The others are only in the
 * cache.
 */
export const opened = new Map<string, Conversation>();

export function open(id: string): Conversation {
  const conversation = opened.get(id) ?? new Conversation(id);
  opened.delete(id);
  opened.set(id, conversation);
  for (const old of [...opened.keys()].slice(0, -OPENED_MAX)) opened.delete(old);
  return conversation;
}
