// The view of one conversation: its header and pane, with a thread or the details beside them.

import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useMemo, useRef } from "preact/hooks";
import { hasFeature } from "../../identity/config.ts";
import { type Conversation, open } from "../../model/conversation.ts";
import * as inbox from "../../model/inbox.ts";
import { toastOnError } from "../../model/notices.ts";
import { presence, profile, watch } from "../../model/people.ts";
import { inBackground } from "../../model/schedule.ts";
import { navigate, paths } from "../../route.ts";
import { t } from "../../text/language.ts";
import { formatShort } from "../../text/time.ts";
import { ConversationAvatar } from "../controls/avatar.tsx";
import { close, Dialog, show } from "../controls/dialog.tsx";
import { Icon, IconButton } from "../controls/icon.tsx";
import { Details } from "../details/details.tsx";
import { showSearch } from "../dialogs/lazy.tsx";
import { Fireplace } from "../fireplace.tsx";
import { Quote } from "../message/quote.tsx";
import { Pane } from "./pane.tsx";

export function ConversationView({
  id,
  thread,
  details,
}: {
  id: string;
  thread?: number;
  details: boolean;
}) {
  const conversation = useMemo(() => open(id), [id]);
  useLayoutEffect(() => inBackground(conversation.enter()), [conversation]);
  if (conversation.unavailable.value) {
    return (
      <div class="empty">
        <Fireplace />
        <p class="lead">{t.errors.not_a_member}</p>
        <a href={paths.home}>{t.back}</a>
      </div>
    );
  }
  return (
    <>
      <section class="pane conversation">
        <Header conversation={conversation} details={details} />
        <Pane conversation={conversation} timeline={conversation.timeline} />
      </section>
      {thread && (
        <Panel key={thread} id={id} title={t.thread}>
          <Pane conversation={conversation} timeline={conversation.thread(thread)} />
        </Panel>
      )}
      {details && (
        <Panel id={id} title={t.details}>
          <Details conversation={conversation} />
        </Panel>
      )}
    </>
  );
}

function Header({ conversation, details }: { conversation: Conversation; details: boolean }) {
  const { id } = conversation;
  const row = inbox.row(id);
  const other = row?.counterpart;
  const group = conversation.group.value;
  // The edge sends the presence of an offline user only if that user is watched explicitly.
  useEffect(() => watch(other ? [other] : []), [other]);
  const [summary, description] = other
    ? [presenceText(other), profile(other)?.status_text]
    : [group && t.memberCount(group.member_count), group?.topic];
  return (
    <header>
      <IconButton
        icon="back"
        class="narrow-only"
        label={t.back}
        onClick={() => navigate(paths.home)}
      />
      {row && <ConversationAvatar row={row} />}
      <div class="lines">
        <h2 class="clip">
          <bdi>{row ? inbox.title(row) : "…"}</bdi>
        </h2>
        <p class="hint preview">
          {summary}
          {description && " · "}
          <bdi class="clip">{description}</bdi>
        </p>
      </div>
      {group && group.pins.length > 0 && (
        <button
          type="button"
          class="chip"
          onClick={() => show(<Pins conversation={conversation} />)}
        >
          <Icon name="pin" label={t.pinnedMessages} />
          {group.pins.length}
        </button>
      )}
      {hasFeature("search") && (
        <IconButton
          icon="search"
          class="narrow-only"
          label={t.searchMessages}
          onClick={showSearch}
        />
      )}
      <IconButton
        icon="info"
        label={t.details}
        aria-expanded={details}
        onClick={() => navigate(details ? paths.conversation(id) : paths.details(id))}
      />
    </header>
  );
}

function presenceText(user: string): string {
  const { state = "offline", last_seen_ms } = presence.value.get(user) ?? {};
  return state === "offline" && last_seen_ms
    ? t.lastSeen(formatShort(last_seen_ms))
    : t.presence[state];
}

function Pins({ conversation }: { conversation: Conversation }) {
  const jump = (seq: number) => {
    close();
    toastOnError(conversation.timeline.jump({ seq, focus: true }));
  };
  return (
    <Dialog title={t.pinnedMessages}>
      {conversation.group.value?.pins.toReversed().map((seq) => (
        <Quote key={seq} conversation={conversation} seq={seq} onClick={() => jump(seq)} />
      ))}
    </Dialog>
  );
}

function Panel({
  id,
  title,
  children,
}: {
  id: string;
  title: string;
  children: ComponentChildren;
}) {
  const ref = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    if (!ref.current?.contains(document.activeElement)) ref.current?.focus();
  }, []);
  return (
    <aside ref={ref} class="pane panel" aria-label={title} tabIndex={-1}>
      <header>
        <h2 class="lines">{title}</h2>
        <IconButton icon="close" label={t.close} onClick={() => navigate(paths.conversation(id))} />
      </header>
      {children}
    </aside>
  );
}
