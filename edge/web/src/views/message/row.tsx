// One row of the message list: the headings above a message, its bubble, its reactions and its
// thread.

import { memo } from "preact/compat";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { me } from "../../connection/session.ts";
import { toastOnError } from "../../model/notices.ts";
import { isBlocked, nameOf } from "../../model/people.ts";
import type { Row } from "../../model/rows.ts";
import { paths } from "../../route.ts";
import { summaryOf } from "../../text/files.ts";
import { isolate, t } from "../../text/language.ts";
import { excerpt, markdown } from "../../text/markdown.tsx";
import { splitMentions } from "../../text/mentions.ts";
import { daysBetween, formatDay, formatTime } from "../../text/time.ts";
import { Avatar, hueOf } from "../controls/avatar.tsx";
import { Icon } from "../controls/icon.tsx";
import type { PaneState } from "../conversation/pane.tsx";
import { actionsOf, runByKey, Toolbar, toggleReaction } from "./actions.tsx";
import { Attachments } from "./attachments.tsx";
import { DeliveryLine, DeliveryMark } from "./delivery.tsx";
import { Quote } from "./quote.tsx";

/** Consecutive messages from one sender within this time are grouped under one name. */
const GROUPING_MS = 5 * 60_000;
const ONLY_EMOJI = /^\p{RGI_Emoji}{1,3}$/v;

interface Props extends Omit<Row, "key"> {
  pane: PaneState;
  rowKey: string;
  /** Whether this row is the list's tab stop. */
  current: boolean;
  last: boolean;
  onFocus(rowKey: string): void;
}

export const MessageRow = memo((props: Props) => {
  const { pane, message, previous, current } = props;
  const id = useId();
  const ref = useRef<HTMLElement>(null);
  const [hovered, setHovered] = useState(false);
  const [focused, setFocused] = useState(false);
  const [unfolded, setUnfolded] = useState(false);
  const folded = !unfolded && !message.deleted && isBlocked(message.sender);
  // Links and buttons are reachable with Tab only while the focus is inside their message.
  useLayoutEffect(() => {
    for (const control of ref.current?.querySelectorAll<HTMLElement>("a, button") ?? [])
      control.tabIndex = focused ? 0 : -1;
  });
  const { highlight, seq } = pane.timeline.target.value;
  const inThread = Boolean(pane.timeline.thread);
  const newDay = !previous || daysBetween(previous.ts_ms, message.ts_ms) !== 0;
  const unread = !inThread && pane.conversation.firstUnread.value === message.seq;
  const heading = [newDay && formatDay(message.ts_ms), unread && t.unreadFromHere]
    .filter(Boolean)
    .join(" · ");
  const continues =
    !heading &&
    !unfolded &&
    previous?.sender === message.sender &&
    previous.thread === message.thread &&
    previous.username === message.username &&
    message.ts_ms - previous.ts_ms < GROUPING_MS;
  return (
    <article
      ref={ref}
      tabIndex={current ? 0 : -1}
      aria-labelledby={id}
      aria-posinset={(!inThread && message.seq) || undefined}
      aria-setsize={-1}
      data-found={highlight && seq === message.seq}
      onFocusIn={() => {
        setFocused(true);
        props.onFocus(props.rowKey);
      }}
      onFocusOut={({ currentTarget, relatedTarget }) =>
        setFocused(currentTarget.contains(relatedTarget as Node))
      }
      onMouseEnter={() => setHovered(true)}
      onMouseLeave={() => setHovered(false)}
      onKeyDown={(event) => runByKey(actionsOf(pane, message), event)}
    >
      {heading && (
        <h3 class={unread ? "divider unread" : "divider"}>
          <span>{heading}</span>
        </h3>
      )}
      {folded ? (
        <p id={id} class="thread-reply">
          <em class="clip">{t.folded}</em>
          <button type="button" class="chip" onClick={() => setUnfolded(true)}>
            {t.unfold}
          </button>
        </p>
      ) : message.thread && !inThread ? (
        <ThreadReply {...props} id={id} />
      ) : (
        <Message {...props} id={id} continues={continues} active={hovered || focused} />
      )}
    </article>
  );
});

function Message(props: Props & { id: string; continues: boolean; active: boolean }) {
  const { pane, message, entry, continues } = props;
  const { sender, seq } = message;
  const own = sender === me;
  const showSender = !own && !continues;
  return (
    <div class="message" data-own={own} data-continues={continues}>
      {showSender && <Avatar user={sender} name={message.username} />}
      <div class="said">
        <div id={props.id}>
          <p
            class={showSender ? "sender byline" : "visually-hidden"}
            style={hueOf(sender)}
            title={`@${sender}`}
          >
            <bdi class="clip">{message.username ?? nameOf(sender)}</bdi>
            {message.bot && <span class="tag">{t.bot}</span>}
          </p>
          <Bubble {...props} />
        </div>
        {props.active && <Toolbar actions={actionsOf(pane, message)} />}
      </div>
      <ReactionsAndReplies {...props} />
      {own && props.last && (
        <DeliveryLine conversation={pane.conversation} seq={seq} entry={entry} />
      )}
    </div>
  );
}

function Bubble({ pane: { conversation, timeline }, message, entry }: Props) {
  const { body, mentions, reply_to, seq, ts_ms } = message;
  const placeholder = message.deleted ? t.deleted : message.body_kind && t.unreadable;
  return (
    <div class="bubble" data-mentioned={mentions?.includes(me)}>
      {reply_to && !message.deleted && (
        <Quote
          conversation={conversation}
          seq={reply_to}
          onClick={() => toastOnError(timeline.jump({ seq: reply_to, focus: true }))}
        />
      )}
      {message.attachments && <Attachments files={message.attachments} />}
      <div class="body" data-large={ONLY_EMOJI.test(body)}>
        {placeholder ? (
          <em class="hint">{placeholder}</em>
        ) : (
          <Text body={body} mentions={mentions} />
        )}
      </div>
      <span class="meta">
        {conversation.group.value?.pins.includes(seq) && <Icon name="pin" label={t.pinned} />}
        {message.recovered && <span title={t.recoveredHint}>{t.recovered}</span>}
        {message.edited_ts_ms && !message.deleted && <span>{t.edited}</span>}
        <time title={formatDay(ts_ms)}>{formatTime(ts_ms)}</time>
        {message.sender === me && (
          <DeliveryMark conversation={conversation} seq={seq} entry={entry} />
        )}
      </span>
    </div>
  );
}

// Uses `memo` instead of `useMemo`: a cached element references its first parent, and would retain
// every row that has scrolled by.
const Text = memo(({ body, mentions }: { body: string; mentions?: string[] }) =>
  markdown(body, (text) => withMentions(text, mentions)),
);

function withMentions(text: string, mentions: string[] = []) {
  return splitMentions(text, mentions).map((part, index) =>
    index % 2 ? <Mention user={part} /> : part,
  );
}

function Mention({ user }: { user: string }) {
  return (
    <bdi class="mention" title={user}>
      @{nameOf(user)}
    </bdi>
  );
}

function ReactionsAndReplies({ pane: { conversation, timeline }, message }: Props) {
  const replies = timeline.thread ? 0 : (message.thread_replies ?? 0);
  return (
    <div class="chips">
      {message.reactions?.map(({ emoji, count, me }) => (
        <button
          key={emoji}
          type="button"
          class="chip"
          aria-pressed={me}
          onClick={() => toggleReaction(conversation.id, message, emoji)}
        >
          <bdi class="clip">{emoji}</bdi> {count}
        </button>
      ))}
      {replies > 0 && (
        <a class="chip accent" href={paths.thread(conversation.id, message.seq)}>
          <Icon name="thread" />
          {t.replies(replies)}
        </a>
      )}
    </div>
  );
}

/**
 * A one-line summary of a thread reply. It is shown in the conversation because it counts as unread
 * like any other message.
 */
function ThreadReply({ id, pane, message }: Props & { id: string }) {
  return (
    <a id={id} class="thread-reply" href={paths.thread(pane.conversation.id, message.thread ?? 0)}>
      <Icon name="thread" />
      <span class="clip">{t.inThread(isolate(nameOf(message.sender)))}</span>
      <bdi class="clip">{excerpt(summaryOf(message)) || t.deleted}</bdi>
    </a>
  );
}
