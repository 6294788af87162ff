// The input field for a new message, a reply or an edit.

import { useLayoutEffect, useRef } from "preact/hooks";
import { me } from "../../connection/session.ts";
import { hasFeature } from "../../identity/config.ts";
import { autoFocus } from "../../model/focus.ts";
import { toastOnError } from "../../model/notices.ts";
import { may } from "../../model/rights.ts";
import { rowsOf } from "../../model/rows.ts";
import { inBackground } from "../../model/schedule.ts";
import { t } from "../../text/language.ts";
import { endsInFence } from "../../text/markdown/blocks.ts";
import { IconButton } from "../controls/icon.tsx";
import { pickEmoji } from "../dialogs/emoji.tsx";
import { Quote } from "../message/quote.tsx";
import { mentionable, useCompletion } from "./completion.tsx";
import type { PaneState } from "./pane.tsx";
import { Attach, RecordVoice, Uploads } from "./uploads.tsx";

/** The protocol's limit on the size of a message body. */
const BODY_BYTES_MAX = 16_384;
/** On a touch screen, Enter inserts a new line, and the field is not focused automatically. */
const touch = matchMedia("(pointer: coarse)");

export function Composer({ pane }: { pane: PaneState }) {
  const { draft, timeline } = pane;
  const { text, replyTo, editing } = draft.content.value;
  const field = useField(text, editing?.seq ?? replyTo);
  const completion = useCompletion(pane, field);
  const tooLong = new TextEncoder().encode(text).length > BODY_BYTES_MAX;

  const send = () => {
    if (!tooLong) submit(pane);
    completion.end();
    field.current?.focus();
  };

  const onKeyDown = (event: KeyboardEvent) => {
    if (event.altKey || event.shiftKey || completion.onKey(event, ["Enter", "Tab"])) return;
    if (/^(Arrow|Home|End)/.test(event.key)) completion.end();
    if (event.key === "Enter" && sends(event)) send();
    else if (event.key === "Escape" && completion.list) completion.end();
    else if (event.key === "Escape" && (editing || replyTo)) draft.cancel();
    else if (event.key === "ArrowUp" && !text && !editing && !replyTo) editLast(pane);
    else return;
    event.preventDefault();
  };

  // The field can take the focus only after the picker has closed.
  const insertPicked = (emoji: string) => requestAnimationFrame(() => completion.insert(emoji));
  const label = timeline.thread ? t.replyInThread : t.writeMessage;
  return (
    <div class="composer">
      {completion.list}
      <ReplyOrEditBanner pane={pane} />
      {!editing && <Uploads draft={draft} uploads={draft.uploads.value} />}
      {tooLong && (
        <p class="error" role="alert">
          {t.errors.too_large}
        </p>
      )}
      {!touch.matches && endsInFence(text) && <p class="hint">{t.inCodeBlock}</p>}
      <div class="composer-row">
        <textarea
          ref={field}
          rows={1}
          dir={text ? "auto" : undefined}
          aria-label={label}
          placeholder={label}
          value={text}
          onInput={completion.onInput}
          onKeyDown={onKeyDown}
          onClick={completion.end}
          onBlur={completion.end}
          {...completion.aria}
        />
        {hasFeature("media") && !editing && <RecordVoice draft={draft} onSend={send} />}
        {hasFeature("media") && !editing && <Attach draft={draft} />}
        <IconButton
          icon="smile"
          label={t.emoji}
          onClick={({ currentTarget }) => pickEmoji(currentTarget, insertPicked, false)}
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

/** Returns whether this press of Enter sends the message, as opposed to starting a new line. */
function sends({ ctrlKey, metaKey, currentTarget }: KeyboardEvent): boolean {
  const { value, selectionStart } = currentTarget as HTMLTextAreaElement;
  return ctrlKey || metaKey || !(touch.matches || endsInFence(value.slice(0, selectionStart)));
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
    if (targetSeq || !touch.matches) autoFocus(field.current);
  }, [targetSeq]);
  useLayoutEffect(() => {
    if (!field.current || CSS.supports("field-sizing", "content")) return;
    field.current.style.height = "auto";
    field.current.style.height = `${field.current.scrollHeight}px`;
  }, [text]);
  return field;
}

function submit(pane: PaneState): void {
  const { timeline, draft } = pane;
  if (draft.isEmpty) return;
  const { editing, text } = draft.content.value;
  const original = editing && shownRows(pane).find(({ message }) => message.seq === editing.seq);
  // Saving the same text would only label the message as edited.
  if (original && draft.textOf(original.message) === text) draft.cancel();
  else toastOnError(draft.submit(mentionable(pane)));
  if (editing) return;
  timeline.firstUnread.value = undefined;
  if (timeline.position) inBackground(timeline.jump());
}

/** Does nothing if the last message is unsent or not loaded, so that no earlier one is edited. */
function editLast(pane: PaneState): void {
  const { timeline, draft } = pane;
  if (!may("edit") || timeline.window.value?.hasNewer || draft.pending.value.length > 0) return;
  const last = shownRows(pane).findLast(
    ({ message: { sender, deleted, body_kind } }) => sender === me && !deleted && !body_kind,
  );
  const seq = last?.message.seq || last?.entry?.ack?.seq;
  if (last && seq) draft.edit({ ...last.message, seq });
}

/** Returns the pane's messages with the unsent changes applied. */
export function shownRows({ conversation, timeline }: PaneState) {
  return rowsOf(conversation, timeline);
}
