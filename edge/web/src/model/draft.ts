// What the user is writing in one conversation or thread. It leaves only when the outbox has it.

import { type MessagePayload as Message, newMessageId, type Operation } from "@hearth/client";
import { type Signal, signal } from "@preact/signals";
import { scoped, tabs } from "../connection/session.ts";
import { recall, remember } from "../storage/local.ts";
import { mentionsIn } from "../text/mentions.ts";
import { enqueue } from "./outbox.ts";
import { coalesce } from "./schedule.ts";

interface Content {
  text: string;
  replyTo?: number;
  /** Its id, once submitted. If a reload brings it back, it is the same message again. */
  sentAs?: string;
  /** The message that is being edited, and the draft that waits behind the edit. */
  editing?: { seq: number; meta?: unknown; before: Content };
}

const keyOf = (conversation: string, thread = 0) => scoped(`draft/${conversation}/${thread}`);

export function savedText(conversation: string): string | undefined {
  return recall<Content>(keyOf(conversation))?.text;
}

export class Draft {
  readonly content: Signal<Content>;
  /** The start of the text that is on its way to the outbox. The user may type on behind it. */
  private submitted = "";
  private unsaved = false;
  private readonly saveSoon = coalesce(300, () => this.save());

  constructor(
    private readonly conversation: string,
    private readonly thread?: number,
  ) {
    this.content = signal(recall<Content>(keyOf(conversation, thread)) ?? { text: "" });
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

  /** Ends the edit or the reply. */
  cancel(): void {
    const { editing, text } = this.content.value;
    this.set(editing?.before ?? { text });
  }

  /** `users` are those whom the text may mention. */
  async submit(users: string[]): Promise<void> {
    const sent = this.content.value;
    // An edit replaces the whole message, so it cannot go in parts. The new words stay in the field.
    if (sent.editing && this.submitted) return;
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

  /** Synchronous, so it works while the page closes. An untouched draft overwrites no other tab's. */
  save(): void {
    const content = this.content.peek();
    if (this.unsaved)
      remember(
        keyOf(this.conversation, this.thread),
        content.text || content.editing ? content : undefined,
      );
    this.unsaved = false;
  }

  /** Follows another tab, unless the user is writing in this one. */
  adopt({ key }: StorageEvent): void {
    if (key === keyOf(this.conversation, this.thread) && !this.unsaved && !this.submitted)
      this.content.value = recall<Content>(key) ?? { text: "" };
  }

  private operation(body: string, users: string[]): Operation {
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

/** What stays of the draft. The user may have typed on, or begun a reply or an edit, meanwhile. */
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

function without(prefix: string, text: string): string {
  return text.startsWith(prefix) ? text.slice(prefix.length) : text;
}
