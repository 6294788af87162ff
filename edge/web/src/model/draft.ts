// The user's draft in one conversation or thread. It is cleared only once the outbox has stored it.

import {
  type AttachmentPayload,
  type MessagePayload as Message,
  type MessageContent,
  newMessageId,
  type Operation,
} from "@hearth/client";
import { computed, type Signal, signal } from "@preact/signals";
import { isSigningOut, online, scoped, tabs } from "../connection/session.ts";
import { keysUnder, readStored, writeStored } from "../storage/local.ts";
import { t } from "../text/language.ts";
import { isWordPart } from "../text/markdown/tokens.ts";
import { bodyNames, ERASED, encodeMentions, type Names, renameMentions } from "../text/mentions.ts";
import { chat, inbox } from "./chat.ts";
import { type GroupLink, linksIn, withLinks } from "./groups.ts";
import { type Held, heldElsewhere, saveHeld } from "./held.ts";
import { mentionName, typedNames } from "./mentions.ts";
import { toastOnError } from "./notices.ts";
import { enqueue } from "./outbox.ts";
import { coalesce } from "./schedule.ts";
import { Upload, type UploadSource } from "./upload.ts";

interface Content {
  text: string;
  replyTo?: number;
  /**
   * The message id, set on submit. If a reload restores the draft, it is resent as the same
   * message.
   */
  sentAs?: string;
  /** The message being edited, and the draft to restore after the edit. */
  editing?: { seq: number; meta?: unknown; hasFiles?: boolean; before: Content };
}

interface StoredContent extends Content {
  names?: [name: string, user: string][];
  groups?: GroupLink[];
}

/** The protocol's limit on attachments per message. */
const FILES_MAX = 10;
const PENDING_MAX = 50;
const NAMES_MAX = 256;

/** Drafts outlive their view, so that uploads continue. */
const drafts = signal(new Map<string, Draft>());
const draftsWithFiles = signal(new Set<Draft>());
const held = computed(() => [...draftsWithFiles.value].flatMap((draft) => draft.pending.value));
export const heldCount = computed(() => held.value.length + heldElsewhere.value.length);

// Nothing is uploaded while the page is closed, and files that were not submitted are lost.
addEventListener("beforeunload", (event) => {
  if (draftsWithFiles.value.size > 0 && !isSigningOut.value) event.preventDefault();
});
addEventListener("storage", (event) => drafts.value.get(event.key ?? "")?.onStorage());
heldElsewhere.subscribe(() => {
  for (const draft of draftsWithFiles.value) toastOnError(draft.sendPending());
});
online.subscribe((isOnline) => {
  if (!isOnline) return;
  for (const upload of held.value.flatMap(({ uploads }) => uploads))
    if (upload.mayRetry) void upload.run();
});

const keyOf = (conversation: string, thread = 0) => scoped(`draft/${conversation}/${thread}`);

export function savedText(conversation: string): string | undefined {
  return readStored<Content>(keyOf(conversation))?.text;
}

/** Returns the conversations with a rejected operation, or a message whose upload has failed. */
export function withUnsent(): string[] {
  const failed = chat.outbox.value.filter(({ status }) => status === "failed");
  const stalled = held.value.filter(({ uploads }) => uploads.some(({ error }) => error.value));
  return [...failed, ...stalled].map(({ conversation }) => conversation);
}

export function draftOf(conversation: string, thread?: number): Draft {
  const key = keyOf(conversation, thread);
  const known = drafts.peek().get(key);
  const draft = known ?? new Draft(conversation, thread);
  if (!known) drafts.value = new Map(drafts.peek()).set(key, draft);
  return draft;
}

/** Loads the drafts that an earlier page has saved. */
export function loadDrafts(): void {
  for (const key of keysUnder(scoped("draft/"))) {
    const [conversation = "", thread] = key.split("/").slice(-2);
    draftOf(conversation, Number(thread) || undefined);
  }
}

/** Returns the conversations that have a draft, but no row in the inbox that would lead to it. */
export function withStrayDraft(): string[] {
  return [...drafts.value.values()]
    .filter((it) => inbox.isLoaded.value && !inbox.row(it.conversation) && !it.isEmpty)
    .map(({ conversation }) => conversation);
}

/** Returns the drafts of a conversation and its threads. */
export function draftsIn(conversation: string): Draft[] {
  const main = draftOf(conversation);
  return [...new Set([main, ...drafts.value.values()])].filter(
    (draft) => draft.conversation === conversation,
  );
}

/** Sends the messages that a closed tab has left. */
export function adopt(messages: Held<UploadSource>[]): void {
  const byDraft = Map.groupBy(messages, (it) => draftOf(it.conversation, it.payload.thread));
  for (const [draft, own] of byDraft) draft.resume(own);
}

export class Draft {
  readonly content: Signal<Content>;
  readonly uploads = signal<Upload[]>([]);
  readonly pending = signal<Held[]>([]);
  /**
   * The prefix of the text that is being stored in the outbox. The user may keep typing after it.
   */
  private submitted = "";
  private unsaved = false;
  /** The users behind the names that were inserted as mentions. A rename does not affect them. */
  private names: Names = new Map();
  /** The same for groups, whose names need not be unique. */
  private groups: GroupLink[] = [];
  private readonly saveSoon = coalesce(300, () => this.save());

  constructor(
    readonly conversation: string,
    private readonly thread?: number,
  ) {
    this.content = signal(this.load());
  }

  get isEmpty(): boolean {
    const { text, editing } = this.content.value;
    return !text.trim() && !(editing ? editing.hasFiles : this.uploads.value.length > 0);
  }

  type(text: string): void {
    this.set({ ...this.content.value, text, sentAs: undefined });
    if (!this.content.value.editing)
      tabs.call("typing", this.conversation, text !== "", this.thread);
  }

  reply(replyTo: number | undefined): void {
    this.set({ ...this.contentBeforeEdit(), replyTo, sentAs: undefined });
  }

  /** Returns the text that mentions a user in this draft, without its `@`. */
  nameFor(user: string): string {
    const plain = mentionName(user);
    let name = plain;
    for (let n = 2; (this.names.get(name) ?? user) !== user; n++) name = `${plain} (${n})`;
    this.names = new Map([...this.names].slice(-NAMES_MAX)).set(name, user);
    return name;
  }

  /** Makes the names of these groups refer to them in this draft. */
  link(groups: GroupLink[]): void {
    this.groups = [...groups, ...this.groups].slice(0, NAMES_MAX);
  }

  /** Returns whether a text consists of a name that was already inserted, and further words. */
  extendsName(text: string): boolean {
    return [...this.names.keys()].some(
      (name) => text !== name && text.startsWith(name) && !isWordPart(text[name.length]),
    );
  }

  /** Converts a message back to text for the input field. */
  textOf({ body = "", mentions }: MessageContent): string {
    return renameMentions(body, bodyNames(mentions, body), (user) =>
      user === ERASED ? t.erasedUser : this.nameFor(user),
    );
  }

  edit(message: MessageContent & Pick<Message, "seq">): void {
    const { seq, meta } = message;
    const hasFiles = Boolean(message.attachments?.length);
    this.link(linksIn(meta));
    this.set({
      text: this.textOf(message),
      editing: { seq, meta, hasFiles, before: this.contentBeforeEdit() },
    });
  }

  /** Puts the text of an unsent message back into the field, before what is there. */
  takeBack(message: MessageContent): void {
    this.link(linksIn(message.meta));
    this.set(prepend(this.content.value, this.textOf(message), message.reply_to));
  }

  /** Cancels the edit or the reply. */
  cancel(): void {
    const { editing, text } = this.content.value;
    this.set(editing?.before ?? { text });
  }

  async attach(files: (File | AttachmentPayload)[]): Promise<void> {
    if (this.uploads.value.length + files.length > FILES_MAX) throw new Error(t.tooManyFiles);
    const uploads = files.map((it) => {
      const source = it instanceof File ? { file: it } : { attachment: it };
      return this.upload({ key: newMessageId(), name: it.name ?? "", ...source });
    });
    this.setFiles([...this.uploads.value, ...uploads], this.pending.value);
  }

  resume(messages: Held<UploadSource>[]): void {
    const resumed = messages.map((it) => ({ ...it, uploads: it.uploads.map(this.upload, this) }));
    const all = [...resumed, ...this.pending.value].sort((a, b) => a.position - b.position);
    this.setFiles(this.uploads.value, all);
    toastOnError(this.sendPending());
  }

  /** Removes a file. A message that was waiting for it returns to the input field. */
  detach(upload: Upload): void {
    const pending = this.pendingWith(upload);
    if (pending?.isLeaving) return;
    if (pending) this.restorePending(pending);
    upload.cancel();
    this.setFiles(except(upload, this.uploads.value), this.pending.value);
    toastOnError(this.sendPending());
  }

  /** Sends a message whose own files are uploaded, even if earlier messages are still waiting. */
  async sendNow(pending: Held): Promise<void> {
    const files = pending.uploads.flatMap(({ attachment }) => attachment.value ?? []);
    if (pending.isLeaving || files.length < pending.uploads.length) return;
    pending.isLeaving = true;
    saveHeld(held.value);
    const payload = { ...pending.payload, ...(files.length > 0 && { attachments: files }) };
    try {
      await enqueue({ conversation: this.conversation, type: "message.send", payload }, pending.id);
    } catch (error) {
      this.restorePending(pending);
      throw error;
    }
    this.setFiles(this.uploads.value, except(pending, this.pending.value));
    await this.sendPending();
  }

  /** Sends the first waiting message, unless another tab has an earlier one. */
  async sendPending(): Promise<void> {
    const [first] = this.pending.value;
    if (first?.position === Math.min(...this.positions())) await this.sendNow(first);
  }

  /** Submits the draft. `users` are the users that the text may mention. */
  async submit(users: string[]): Promise<void> {
    const sent = this.content.value;
    // An edit replaces the whole message, so it cannot be sent in parts. The new text stays in the
    // field.
    if (sent.editing && this.submitted) return;
    const mustWait = this.uploads.value.length + this.positions().length > 0;
    if (!sent.editing && !this.submitted && mustWait) return this.sendAfterUploads(users);
    const sentText = stripPrefix(this.submitted, sent.text);
    if (!sentText.trim() && !sent.editing?.hasFiles) return;
    const id = sent.sentAs ?? newMessageId();
    if (!this.submitted) this.set({ ...sent, sentAs: id });
    this.submitted = sent.text;
    try {
      await enqueue(this.operation(sentText.trimEnd(), users), id);
      this.set(remainder(this.content.value, sent, sentText));
      if (!this.content.value.text) this.forgetNames();
      this.save();
    } finally {
      this.submitted = stripPrefix(sentText, this.submitted);
    }
  }

  /**
   * Saves synchronously, so that it works while the page closes. An unmodified draft does not
   * overwrite another tab's.
   */
  save(): void {
    const content = this.content.peek();
    const names = { names: [...this.names], groups: this.groups };
    if (this.unsaved)
      writeStored(
        keyOf(this.conversation, this.thread),
        content.text || content.editing ? { ...content, ...names } : undefined,
      );
    this.unsaved = false;
  }

  /** Adopts another tab's draft, unless the user is writing in this tab. */
  onStorage(): void {
    if (!this.unsaved && !this.submitted) this.content.value = this.load();
  }

  private load(): Content {
    const stored = readStored<StoredContent>(keyOf(this.conversation, this.thread));
    const { names, groups = [], ...content } = stored ?? { text: "" };
    this.names = new Map(names);
    this.groups = groups;
    return content;
  }

  private forgetNames(): void {
    this.names.clear();
    this.groups = [];
  }

  private upload(source: UploadSource): Upload {
    return new Upload(source, this.conversation, () => toastOnError(this.sendPending()));
  }

  private async sendAfterUploads(users: string[]): Promise<void> {
    if (this.pending.value.length >= PENDING_MAX) throw new Error(t.errors.outbox_full);
    const { conversation, payload } = this.operation(this.content.value.text.trimEnd(), users);
    const [id, position] = [newMessageId(), Math.max(0, ...this.positions()) + 1];
    const pending = { id, conversation, payload, uploads: this.uploads.value, position };
    this.setFiles([], [...this.pending.value, pending]);
    this.set({ text: "" });
    this.forgetNames();
    this.save();
    await this.sendPending();
  }

  /** Returns those of the waiting messages of this conversation or thread, in all tabs. */
  private positions(): number[] {
    return [...this.pending.value, ...heldElsewhere.value]
      .filter((it) => it.conversation === this.conversation && it.payload.thread === this.thread)
      .map(({ position }) => position);
  }

  private restorePending(pending: Held): void {
    this.setFiles([...pending.uploads, ...this.uploads.value], except(pending, this.pending.value));
    this.takeBack(pending.payload);
  }

  private pendingWith(upload: Upload): Held | undefined {
    return this.pending.value.find(({ uploads }) => uploads.includes(upload));
  }

  private setFiles(uploads: Upload[], pending: Held[]): void {
    this.uploads.value = uploads;
    this.pending.value = pending;
    const withFiles = new Set(draftsWithFiles.value).add(this);
    if (uploads.length + pending.length === 0) withFiles.delete(this);
    draftsWithFiles.value = withFiles;
    saveHeld(held.value);
  }

  private operation(
    body: string,
    users: string[],
  ): Extract<Operation, { payload: MessageContent }> {
    const { conversation, thread } = this;
    const { editing, replyTo } = this.content.value;
    // A name that was picked from the list takes precedence over an id or a name that was typed.
    const typed = [...typedNames(body, users)].filter(([name]) => !this.extendsName(name));
    const names = new Map([...typed, ...bodyNames(users), ...this.names]);
    const meta = withLinks(editing?.meta, body, this.groups);
    const content = { ...encodeMentions(body, names), meta };
    return editing
      ? { conversation, type: "message.edit", payload: { ...content, seq: editing.seq } }
      : { conversation, type: "message.send", payload: { ...content, thread, reply_to: replyTo } };
  }

  private contentBeforeEdit(): Content {
    return this.content.value.editing?.before ?? this.content.value;
  }

  private set(content: Content): void {
    this.content.value = content;
    this.unsaved = true;
    this.saveSoon();
  }
}

/**
 * Returns the draft that remains after a submit, during which the user may have kept typing or
 * started a reply or an edit.
 */
function remainder(current: Content, sent: Content, sentText: string): Content {
  const text = stripPrefix(sentText, current.text);
  if (sent.editing) {
    const { before } = sent.editing;
    return current.editing === sent.editing ? { ...before, text: before.text + text } : current;
  }
  if (current.editing)
    return {
      ...current,
      editing: { ...current.editing, before: remainder(current.editing.before, sent, sentText) },
    };
  return { text, replyTo: current.replyTo === sent.replyTo ? undefined : current.replyTo };
}

function prepend(content: Content, earlier: string, quoted?: number): Content {
  const { editing, text, replyTo = quoted } = content;
  if (editing)
    return {
      ...content,
      editing: { ...editing, before: prepend(editing.before, earlier, quoted) },
    };
  return { text: [earlier, text].filter(Boolean).join("\n"), replyTo };
}

function except<T>(item: T, all: T[]): T[] {
  return all.filter((other) => other !== item);
}

function stripPrefix(prefix: string, text: string): string {
  return text.startsWith(prefix) ? text.slice(prefix.length) : text;
}
