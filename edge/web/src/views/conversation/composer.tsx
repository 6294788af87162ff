// The input field for a new message, a reply or an edit, with autocompletion of mentions.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { me } from "../../connection/session.ts";
import { hasFeature } from "../../identity/config.ts";
import { toastOnError } from "../../model/notices.ts";
import { matches } from "../../model/people.ts";
import { inBackground } from "../../model/schedule.ts";
import { t } from "../../text/language.ts";
import { mentionAt } from "../../text/mentions.ts";
import { IconButton } from "../controls/icon.tsx";
import { useSuggestions } from "../controls/suggestions.tsx";
import { pickEmoji } from "../dialogs/emoji.tsx";
import { Quote } from "../message/quote.tsx";
import type { PaneState } from "./pane.tsx";
import { Attach, Uploads } from "./uploads.tsx";

/** The protocol's limit on the size of a message body. */
const BODY_BYTES_MAX = 16_384;
const SUGGESTIONS_MAX = 6;
/** On a touch screen, Enter inserts a new line, and the field is not focused automatically. */
const touch = matchMedia("(pointer: coarse)");

export function Composer({ pane }: { pane: PaneState }) {
  const { draft, timeline } = pane;
  const { text, replyTo, editing } = draft.content.value;
  const field = useField(text, editing?.seq ?? replyTo);
  const [mention, setMention] = useState<string>();
  const tooLong = new TextEncoder().encode(text).length > BODY_BYTES_MAX;

  const onInput = ({ value, selectionStart }: HTMLTextAreaElement) => {
    draft.type(value);
    setMention(mentionAt(value, selectionStart));
  };
  const insert = (inserted: string, replaced = 0) => {
    const area = field.current;
    if (!area) return;
    area.setRangeText(inserted, area.selectionStart - replaced, area.selectionEnd, "end");
    area.focus();
    onInput(area);
  };
  const users =
    mention === undefined ? [] : mentionable(pane).filter((user) => matches(user, mention));
  const suggestions = useSuggestions(users.slice(0, SUGGESTIONS_MAX), (user) =>
    insert(`${user} `, mention?.length),
  );
  const endMention = () => setMention(undefined);
  const send = () => {
    if (!tooLong) submit(pane);
    endMention();
    field.current?.focus();
  };

  const onKeyDown = (event: KeyboardEvent) => {
    if (
      event.isComposing ||
      event.altKey ||
      event.shiftKey ||
      suggestions.onKey(event, ["Enter", "Tab"])
    )
      return;
    if (/^(Arrow|Home|End)/.test(event.key)) endMention();
    if (event.key === "Enter" && !touch.matches) send();
    else if (event.key === "Escape" && users.length > 0) endMention();
    else if (event.key === "Escape" && (editing || replyTo)) draft.cancel();
    else if (event.key === "ArrowUp" && !text) editLast(pane);
    else return;
    event.preventDefault();
  };

  const label = timeline.thread ? t.replyInThread : t.writeMessage;
  return (
    <div class="composer">
      {suggestions.list}
      <ReplyOrEditBanner pane={pane} />
      {!editing && <Uploads draft={draft} uploads={draft.uploads.value} />}
      {tooLong && (
        <p class="error" role="alert">
          {t.errors.too_large}
        </p>
      )}
      <div class="composer-row">
        <textarea
          ref={field}
          rows={1}
          dir={text ? "auto" : undefined}
          aria-label={label}
          placeholder={label}
          value={text}
          onInput={({ currentTarget }) => onInput(currentTarget)}
          onKeyDown={onKeyDown}
          onClick={endMention}
          onBlur={endMention}
          {...suggestions.aria}
        />
        {hasFeature("media") && !editing && <Attach draft={draft} />}
        <IconButton
          icon="smile"
          label={t.emoji}
          onClick={({ currentTarget }) => pickEmoji(currentTarget, insert)}
        />
        <IconButton
          icon={editing ? "check" : "send"}
          class="primary"
          label={editing ? t.save : t.send}
          disabled={tooLong || draft.isEmpty}
          onClick={send}
        />
      </div>
    </div>
  );
}

/** Shows the message that is being edited or replied to. */
function ReplyOrEditBanner({ pane: { conversation, timeline, draft } }: { pane: PaneState }) {
  const { replyTo, editing } = draft.content.value;
  const seq = editing?.seq ?? replyTo;
  if (!seq) return null;
  return (
    <div class="subject">
      <span class="hint">{editing ? t.editing : t.replyingTo}</span>
      <Quote
        conversation={conversation}
        seq={seq}
        onClick={() => toastOnError(timeline.jump({ seq }))}
      />
      <IconButton icon="close" label={t.cancel} onClick={() => draft.cancel()} />
    </div>
  );
}

/** Resizes the field to fit its text, and focuses it whenever a reply or an edit starts. */
function useField(text: string, targetSeq?: number) {
  const field = useRef<HTMLTextAreaElement>(null);
  useLayoutEffect(() => {
    if (targetSeq || !touch.matches) field.current?.focus();
  }, [targetSeq]);
  useLayoutEffect(() => {
    if (!field.current || CSS.supports("field-sizing", "content")) return;
    field.current.style.height = "auto";
    field.current.style.height = `${field.current.scrollHeight}px`;
  }, [text]);
  return field;
}

function submit(pane: PaneState): void {
  const { conversation, timeline, draft } = pane;
  if (draft.isEmpty) return;
  const { editing } = draft.content.value;
  toastOnError(draft.submit(mentionable(pane)));
  if (editing) return;
  conversation.firstUnread.value = undefined;
  if (timeline.position) inBackground(timeline.jump());
}

/**
 * Returns the users who can be mentioned, most recent senders first. A channel lists no members, so
 * only senders are available there.
 */
function mentionable({ conversation, timeline }: PaneState): string[] {
  const senders =
    timeline.window
      .peek()
      ?.messages.map(({ sender }) => sender)
      .reverse() ?? [];
  const members = conversation.group.value?.members.map(({ user_id }) => user_id) ?? [];
  return [...new Set([...senders, ...members])].filter((user) => user !== me);
}

function editLast({ timeline, draft }: PaneState): void {
  const message = timeline.window.value?.messages.findLast(
    ({ sender, deleted, thread }) => sender === me && !deleted && thread === timeline.thread,
  );
  if (message) draft.edit(message);
}
