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
import { batch, computed, signal } from "@preact/signals";
import { cache, http, me, tabs } from "../connection/session.ts";
import { navigate, openId, paths } from "../route.ts";
import { applyChange, type Change } from "./changes.ts";
import * as inbox from "./inbox.ts";
import { Receipts } from "./receipts.ts";
import { coalesce, inBackground } from "./schedule.ts";
import { MESSAGES_MAX, PAGE, type Target, Timeline, type Window } from "./timeline.ts";

export interface Cached {
  window: Window;
  cursor: Cursor;
  group?: GroupPayload;
}

export class Conversation {
  readonly group = signal<GroupPayload | undefined>(undefined);
  readonly timeline: Timeline;
  readonly receipts: Receipts;
  /** True if the user is not a member or the conversation does not exist. */
  readonly unavailable = signal(false);
  /**
   * The first message that was unread when the user opened the conversation or returned to the tab.
   */
  readonly firstUnread = signal<number | undefined>(undefined);
  readonly role = computed(
    () => this.group.value?.members.find(({ user_id }) => user_id === me)?.role ?? "member",
  );
  readonly canModerate = computed(
    () => this.role.value !== "member" && this.group.value?.kind !== "direct",
  );
  readonly mayPost = computed(
    () => this.group.value?.post_policy !== "admins" || this.canModerate.value,
  );

  private openThread?: Timeline;
  /** All changes up to this cursor have been applied to the window. */
  private cursor?: Cursor;
  /** Quoted and pinned messages from outside the window. */
  private readonly quoted = signal<Message[]>([]);
  private readonly requestedSeqs = new Set<number>();
  private groupRequestId = 0;
  private pendingTarget?: Target;
  private readonly saveSoon = coalesce(300, () => this.save());
  private readonly readGroupSoon = coalesce(150, () => inBackground(this.readGroup()));
  private readonly resetSoon = coalesce(500, () => this.reset({ seq: this.timeline.position }));

  constructor(readonly id: string) {
    this.timeline = new Timeline((page) => this.history(page), me);
    this.receipts = new Receipts(id);
    this.timeline.window.subscribe(this.saveSoon);
  }

  /**
   * Opens the conversation at the previous position, or else at the first unread message or the
   * end.
   */
  async enter(): Promise<void> {
    this.readGroupSoon();
    inBackground(this.receipts.refresh());
    if (!this.cursor) await this.restore();
    if (!this.cursor && !inbox.row(this.id)) await inbox.firstPage;
    const row = inbox.row(this.id);
    this.firstUnread.value = row && inbox.unread(row) > 0 ? row.read_seq + 1 : undefined;
    const target = this.pendingTarget ?? { seq: this.timeline.position ?? this.firstUnread.value };
    await (this.cursor ? this.timeline.jump(target) : this.reload(target));
    this.pendingTarget = undefined;
  }

  /** Navigates to a message from any view. */
  async reveal(seq: number): Promise<void> {
    const isOpen = openId() === this.id;
    this.pendingTarget = { seq, focus: true, highlight: true };
    navigate(paths.conversation(this.id));
    // Otherwise, the newly mounted view calls `enter`.
    if (isOpen) await this.enter();
  }

  /**
   * Reloads the state that `sync` does not deliver, and retries reads that failed while offline.
   */
  refresh(): void {
    this.readGroupSoon();
    this.requestedSeqs.clear();
    inBackground(this.receipts.refresh());
    if (!this.cursor) inBackground(this.enter());
    if (this.openThread && !this.openThread.window.value) inBackground(this.openThread.load());
  }

  follow(): void {
    if (this.cursor) tabs.call("follow", this.id, this.cursor);
  }

  thread(seq: number): Timeline {
    if (this.openThread?.thread !== seq) {
      const path = { id: this.id, seq };
      const read = (query: Page) =>
        http.get("/v1/conversations/{id}/threads/{seq}/messages", { path, query });
      this.openThread = new Timeline(read, me, seq);
      inBackground(this.openThread.load());
    }
    return this.openThread;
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
        this.unavailable.value = true;
    }
  }

  private handleChange(change: Change): void {
    const { type, payload } = change;
    if (type === "updated" || (type === "deleted" && payload.pins)) this.readGroupSoon();
    if (type === "deleted" && payload.thread && this.timeline.find(payload.thread))
      inBackground(this.recountReplies(payload.thread, payload.ver));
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
    if (type === "message" && document.hidden && inbox.row(this.id)?.read_seq === payload.seq - 1) {
      this.firstUnread.value = payload.seq;
    }
    this.timeline.apply(change);
    this.quoted.value = this.quoted.value.map((message) => applyChange(message, change, me));
  }

  private reset(target: Target = {}): void {
    this.cursor = undefined;
    this.unavailable.value = false;
    this.quoted.value = [];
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
      this.group.value ??= cached.group;
      this.timeline.show(cached.window, cached.cursor.ver ?? 0);
    });
    this.follow();
  }

  private save(): void {
    const window = this.timeline.window.value;
    if (!window || window.hasNewer || !this.cursor || this.unavailable.value) return;
    cache.write(this.id, { window, cursor: this.cursor, group: this.group.value } satisfies Cached);
  }

  private history(query: Page) {
    return http.get("/v1/conversations/{id}/messages", { path: { id: this.id }, query });
  }

  /** Reloads the root of a thread, whose count may or may not reflect a deletion already. */
  private async recountReplies(seq: number, at_least_ver: number): Promise<void> {
    const { messages, ver } = await this.history({ after: seq - 1, limit: 1, at_least_ver });
    if (messages[0]) this.timeline.replace(messages[0], ver);
  }

  private async readQuoted(seq: number): Promise<void> {
    this.requestedSeqs.add(seq);
    const [message] = (await this.history({ after: seq - 1, limit: 1 })).messages;
    if (message?.seq !== seq) return;
    this.requestedSeqs.delete(seq);
    this.quoted.value = [...this.quoted.value, message].slice(-2 * PAGE);
  }

  private async readGroup(): Promise<void> {
    const requestId = ++this.groupRequestId;
    const knownSeq = this.cursor?.seq ?? 0;
    try {
      const group = await fetchFullGroup(this.id);
      if (requestId !== this.groupRequestId) return;
      this.group.value = group;
      inbox.addGroup(group);
      this.saveSoon();
      // Start over if the user has rejoined, or if the server has fewer messages than the cache.
      if (this.unavailable.value || group.head_seq < knownSeq) this.reset();
    } catch (error) {
      if (!(error instanceof HearthError && ["not_a_member", "not_found"].includes(error.code)))
        throw error;
      if (requestId === this.groupRequestId) this.unavailable.value = true;
    }
  }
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
