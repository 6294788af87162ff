// The user's draft in one conversation or thread. It is cleared only once the outbox has stored it.

import {
  type MessagePayload as Message,
  type MessageContent,
  newMessageId,
  type Operation,
} from "@hearth/client";
import { type Signal, signal } from "@preact/signals";
import { scoped, tabs } from "../connection/session.ts";
import { recall, remember } from "../storage/local.ts";
import { t } from "../text/language.ts";
import { mentionsIn } from "../text/mentions.ts";
import { attempt } from "./notices.ts";
import { enqueue } from "./outbox.ts";
import { coalesce } from "./schedule.ts";
import { Upload } from "./upload.ts";

interface Content {
  text: string;
  replyTo?: number;
  /**
   * The message id, set on submit. If a reload restores the draft, it is resent as the same
   * message.
   */
  sentAs?: string;
  /** The message being edited, and the draft to restore after the edit. */
  editing?: { seq: number; meta?: unknown; before: Content };
}

/**
 * A submitted message that is waiting for its uploads. The input field is free for the next one.
 */
interface Held {
  payload: MessageContent;
  uploads: Upload[];
}

/** The protocol's limit on attachments per message. */
const FILES_MAX = 10;

/**
 * Drafts with files outlive their view, so that uploads continue. A reload would lose the files.
 */
const withFiles = new Map<string, Draft>();
addEventListener("beforeunload", (event) => withFiles.size > 0 && event.preventDefault());

const keyOf = (conversation: string, thread = 0) => scoped(`draft/${conversation}/${thread}`);

export function savedText(conversation: string): string | undefined {
  return recall<Content>(keyOf(conversation))?.text;
}

export function draftOf(conversation: string, thread?: number): Draft {
  return withFiles.get(keyOf(conversation, thread)) ?? new Draft(conversation, thread);
}

export class Draft {
  readonly content: Signal<Content>;
  readonly uploads = signal<Upload[]>([]);
  readonly held = signal<Held[]>([]);
  /**
   * The prefix of the text that is being stored in the outbox. The user may keep typing after it.
   */
  private submitted = "";
  private unsaved = false;
  private readonly saveSoon = coalesce(300, () => this.save());

  constructor(
    private readonly conversation: string,
    private readonly thread?: number,
  ) {
    this.content = signal(recall<Content>(keyOf(conversation, thread)) ?? { text: "" });
  }

  get isEmpty(): boolean {
    const { text, editing } = this.content.value;
    return !text.trim() && (Boolean(editing) || this.uploads.value.length === 0);
  }

  type(text: string): void {
    this.set({ ...this.content.value, text, sentAs: undefined });
    if (!this.content.value.editing) tabs.call("typing", this.conversation, text !== "");
  }

  reply(replyTo: number | undefined): void {
    this.set({ ...this.behindEdit(), replyTo, sentAs: undefined });
  }

  edit({ seq, body, meta }: Pick<Message, "seq" | "body" | "meta">): void {
    this.set({ text: body, editing: { seq, meta, before: this.behindEdit() } });
  }

  /** Cancels the edit or the reply. */
  cancel(): void {
    const { editing, text } = this.content.value;
    this.set(editing?.before ?? { text });
  }

  async attach(files: File[]): Promise<void> {
    if (this.uploads.value.length + files.length > FILES_MAX) throw new Error(t.tooManyFiles);
    const uploads = files.map((file) => {
      const upload: Upload = new Upload(file, () =>
        attempt(this.sendIfReady(this.holderOf(upload))),
      );
      return upload;
    });
    this.setFiles([...this.uploads.value, ...uploads], this.held.value);
  }

  /** Removes a file. A message that was waiting for it returns to the input field. */
  detach(upload: Upload): void {
    const held = this.holderOf(upload);
    if (held) this.takeBack(held);
    upload.cancel();
    this.setFiles(except(upload, this.uploads.value), this.held.value);
  }

  /** Submits the draft. `users` are the users that the text may mention. */
  async submit(users: string[]): Promise<void> {
    const sent = this.content.value;
    // An edit replaces the whole message, so it cannot be sent in parts. The new text stays in the
    // field.
    if (sent.editing && this.submitted) return;
    if (!sent.editing && !this.submitted && this.uploads.value.length > 0) return this.hold(users);
    const taken = without(this.submitted, sent.text);
    if (!taken.trim()) return;
    const id = sent.sentAs ?? newMessageId();
    if (!this.submitted) this.set({ ...sent, sentAs: id });
    this.submitted = sent.text;
    try {
      await enqueue(this.operation(taken.trimEnd(), users), id);
      this.set(remainder(this.content.value, sent, taken));
      this.save();
    } finally {
      this.submitted = without(taken, this.submitted);
    }
  }

  /**
   * Saves synchronously, so that it works while the page closes. An unmodified draft does not
   * overwrite another tab's.
   */
  save(): void {
    // After a reload, the text of held messages becomes a draft again.
    const content = this.held.peek().reduceRight(withWordsOf, this.content.peek());
    if (this.unsaved)
      remember(
        keyOf(this.conversation, this.thread),
        content.text || content.editing ? content : undefined,
      );
    this.unsaved = false;
  }

  /** Adopts another tab's draft, unless the user is writing in this tab. */
  adopt({ key }: StorageEvent): void {
    if (this.held.value.length > 0) return;
    if (key === keyOf(this.conversation, this.thread) && !this.unsaved && !this.submitted)
      this.content.value = recall<Content>(key) ?? { text: "" };
  }

  private async hold(users: string[]): Promise<void> {
    const { payload } = this.operation(this.content.value.text.trimEnd(), users);
    const held = { payload, uploads: this.uploads.value };
    this.setFiles([], [...this.held.value, held]);
    this.set({ text: "" });
    await this.sendIfReady(held);
  }

  private async sendIfReady(held: Held | undefined): Promise<void> {
    const attachments = held?.uploads.flatMap(({ attachment }) => attachment.value ?? []);
    if (!held || attachments?.length !== held.uploads.length) return;
    const payload = { ...held.payload, attachments };
    try {
      await enqueue({ conversation: this.conversation, type: "message.send", payload });
    } catch (error) {
      this.takeBack(held);
      throw error;
    }
    this.setFiles(this.uploads.value, except(held, this.held.value));
    this.set(this.content.value);
    this.save();
  }

  private takeBack(held: Held): void {
    this.setFiles([...held.uploads, ...this.uploads.value], except(held, this.held.value));
    this.set(withWordsOf(this.content.value, held));
  }

  private holderOf(upload: Upload): Held | undefined {
    return this.held.value.find(({ uploads }) => uploads.includes(upload));
  }

  private setFiles(uploads: Upload[], held: Held[]): void {
    this.uploads.value = uploads;
    this.held.value = held;
    const key = keyOf(this.conversation, this.thread);
    if (uploads.length + held.length > 0) withFiles.set(key, this);
    else withFiles.delete(key);
  }

  private operation(
    body: string,
    users: string[],
  ): Extract<Operation, { payload: MessageContent }> {
    const { conversation, thread } = this;
    const { editing, replyTo } = this.content.value;
    const said = { body, mentions: mentionsIn(body, users) };
    return editing
      ? {
          conversation,
          type: "message.edit",
          payload: { ...said, seq: editing.seq, meta: editing.meta },
        }
      : { conversation, type: "message.send", payload: { ...said, thread, reply_to: replyTo } };
  }

  private behindEdit(): Content {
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
function remainder(now: Content, sent: Content, taken: string): Content {
  const text = without(taken, now.text);
  if (sent.editing) {
    const { before } = sent.editing;
    return now.editing === sent.editing ? { ...before, text: before.text + text } : now;
  }
  if (now.editing)
    return {
      ...now,
      editing: { ...now.editing, before: remainder(now.editing.before, sent, taken) },
    };
  return { text, replyTo: now.replyTo === sent.replyTo ? undefined : now.replyTo };
}

function withWordsOf(content: Content, held: Held): Content {
  const { editing, text, replyTo = held.payload.reply_to } = content;
  if (editing)
    return { ...content, editing: { ...editing, before: withWordsOf(editing.before, held) } };
  return { text: [held.payload.body, text].filter(Boolean).join("\n"), replyTo };
}

function except<T>(one: T, all: T[]): T[] {
  return all.filter((other) => other !== one);
}

function without(prefix: string, text: string): string {
  return text.startsWith(prefix) ? text.slice(prefix.length) : text;
}
