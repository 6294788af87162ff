// The view of one conversation: its header and pane, with a thread or the details beside them.

import type { GroupPayload } from "@hearth/client";
import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useMemo, useRef } from "preact/hooks";
import { http, me, online } from "../../connection/session.ts";
import { onlyConversation } from "../../embed/host.ts";
import { hasFeature } from "../../identity/config.ts";
import { inbox, threads } from "../../model/chat.ts";
import { type Conversation, open } from "../../model/conversation.ts";
import { isEncrypted } from "../../model/encryption.ts";
import { autoFocus } from "../../model/focus.ts";
import { isPrivate, titleOf } from "../../model/inbox.ts";
import { toastOnError } from "../../model/notices.ts";
import {
  activeCount,
  ERASED,
  hasDirectory,
  isDeactivated,
  presenceText,
  profile,
  watch,
} from "../../model/people.ts";
import { inBackground } from "../../model/schedule.ts";
import { navigate, paths } from "../../route.ts";
import { t } from "../../text/language.ts";
import { ConversationAvatar, GroupAvatar } from "../controls/avatar.tsx";
import { close, Dialog, show } from "../controls/dialog.tsx";
import { Form } from "../controls/form.tsx";
import { Icon, IconButton } from "../controls/icon.tsx";
import { onDemand } from "../controls/on-demand.tsx";
import { historyActions, showSearch } from "../dialogs/lazy.tsx";
import { Fireplace } from "../fireplace.tsx";
import { Quote } from "../message/quote.tsx";
import { isMissingThread, Pane } from "./pane.tsx";
import { Leftovers } from "./unsent.tsx";

const PARTICIPANTS_MAX = 100;

const Details = onDemand(async () => (await import("../details/details.tsx")).Details);

export function ConversationView({
  id,
  thread,
  message,
  details,
}: {
  id: string;
  thread?: number;
  /** The target of a message link. */
  message?: number;
  details: boolean;
}) {
  const conversation = useMemo(() => open(id), [id]);
  useLayoutEffect(() => inBackground(conversation.enter()), [conversation]);
  useEffect(() => {
    if (!message) return;
    navigate(paths.conversation(id), { replace: true });
    toastOnError(conversation.reveal(message, { replace: true }));
  }, [message]);
  if (conversation.unavailable.value)
    return (
      <section class="pane">
        <Outside group={conversation.outline.value} />
        <Leftovers id={id} />
      </section>
    );
  return (
    <>
      <section class="pane conversation">
        <Header conversation={conversation} details={details} />
        <Pane conversation={conversation} timeline={conversation.timeline} />
      </section>
      {thread && <Thread key={thread} conversation={conversation} root={thread} />}
      {details && (
        <Panel id={id} title={t.details}>
          <Details conversation={conversation} />
        </Panel>
      )}
    </>
  );
}

/** The page of a conversation of which the user is not a member. */
function Outside({ group }: { group?: GroupPayload }) {
  if (group?.join_policy !== "open" || !hasDirectory.value)
    return <Unavailable reason={t.errors.not_a_member} />;
  const path = { id: group.conversation_id };
  const join = async () => inbox.addGroup(await http.post("/v1/groups/{id}/join", { path }));
  return (
    <div class="empty">
      <GroupAvatar kind={group.kind} name={group.name} />
      <h2 dir="auto">{group.name}</h2>
      <p class="lead" dir="auto">
        {group.topic}
      </p>
      <p class="hint">{t.memberCount(activeCount(group))}</p>
      <Form action={t.join} onSubmit={join} />
      {!onlyConversation.value && <a href={paths.home}>{t.back}</a>}
    </div>
  );
}

export function Unavailable({ reason }: { reason: string }) {
  return (
    <div class="empty">
      <Fireplace />
      <p class="lead">{reason}</p>
      {!onlyConversation.value && <a href={paths.home}>{t.back}</a>}
    </div>
  );
}

function Header({ conversation, details }: { conversation: Conversation; details: boolean }) {
  const { id } = conversation;
  const row = inbox.row(id);
  const other = row?.counterpart;
  const group = conversation.group.value;
  // The edge sends the presence of an offline user only if that user is watched explicitly.
  useEffect(
    () => watch(other ? [other] : participants(conversation)),
    [other, group?.member_count, !conversation.timeline.window.value],
  );
  // A deactivation is no change of the group, so only the profiles show that its count is outdated.
  const deactivated = group?.members.filter(({ user_id }) => isDeactivated(user_id)).length ?? 0;
  useEffect(() => {
    if (deactivated !== (group?.deactivated_count ?? 0)) conversation.refresh();
  }, [deactivated]);
  const facts = [
    row && isPrivate(row) && t.privateGroup,
    group && t.memberCount(activeCount(group)),
  ];
  const [summary, description] = other
    ? [presenceText(other), profile(other)?.status_text]
    : [facts.filter(Boolean).join(" · "), group?.topic];
  return (
    <header>
      {!onlyConversation.value && (
        <IconButton
          icon="back"
          class="narrow-only"
          label={t.back}
          onClick={() => navigate(paths.home)}
        />
      )}
      {row && <ConversationAvatar row={row} />}
      <div class="lines">
        <h2 class="clip">
          <bdi>{row ? titleOf(row) : "…"}</bdi>
        </h2>
        <p class="hint preview">
          {summary}
          {description && " · "}
          <bdi class="clip">{description}</bdi>
        </p>
      </div>
      {isEncrypted(id) && (
        <IconButton
          icon="lock"
          label={t.e2ee.encrypted}
          onClick={() => navigate(paths.details(id))}
        />
      )}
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
      <HistoryButtons conversation={conversation} />
      {(hasFeature("search") || isEncrypted(id)) && !onlyConversation.value && (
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

/**
 * Returns the users whose names and pictures are kept current. Admins are included even if they are
 * silent, so that someone who imitates their name is distinguished.
 */
function participants({ group, timeline }: Conversation): string[] {
  const { members = [] } = group.value ?? {};
  const users = new Set([
    ...members.flatMap(({ user_id, role }) => (role === "member" ? [] : user_id)),
    ...(timeline.window.value?.messages ?? [])
      .flatMap(({ sender, bot }) => (bot ? [] : sender))
      .reverse(),
    ...members.map(({ user_id }) => user_id),
  ]);
  return [...users].filter((user) => user !== me && user !== ERASED).slice(0, PARTICIPANTS_MAX);
}

function HistoryButtons({ conversation }: { conversation: Conversation }) {
  const hasNewReplies = threads.unreadIn(conversation.id).length > 0;
  return historyActions(conversation).map(({ icon, label, run }) => {
    const isNew = icon === "thread" && hasNewReplies;
    return (
      <IconButton
        key={icon}
        icon={icon}
        class={isNew ? "has-news" : "wide-only"}
        label={isNew ? `${label}: ${t.newReplies}` : label}
        onClick={({ currentTarget }) => run(currentTarget)}
      />
    );
  });
}

function Pins({ conversation }: { conversation: Conversation }) {
  const jump = (seq: number) => {
    close();
    toastOnError(conversation.reveal(seq));
  };
  return (
    <Dialog title={t.pinnedMessages}>
      {conversation.group.value?.pins.toReversed().map((seq) => (
        <Quote key={seq} conversation={conversation} seq={seq} onClick={() => jump(seq)} />
      ))}
    </Dialog>
  );
}

function Thread({ conversation, root }: { conversation: Conversation; root: number }) {
  const { id } = conversation;
  useEffect(() => inBackground(threads.loadState(id, root)), [online.value]);
  useLayoutEffect(() => () => conversation.closeThread(root), []);
  const following = threads.isFollowing(id, root);
  const timeline = conversation.thread(root);
  const toggle = !isMissingThread({ conversation, timeline }) && (
    <button
      type="button"
      class="chip"
      onClick={() => toastOnError(threads.follow(id, root, !following))}
    >
      <Icon name={following ? "mute" : "bell"} />
      {following ? t.unfollow : t.follow}
    </button>
  );
  return (
    <Panel id={id} title={t.thread} action={toggle}>
      <Pane conversation={conversation} timeline={timeline} />
    </Panel>
  );
}

function Panel({
  id,
  title,
  action,
  children,
}: {
  id: string;
  title: string;
  action?: ComponentChildren;
  children: ComponentChildren;
}) {
  const ref = useRef<HTMLElement>(null);
  const row = inbox.row(id);
  useLayoutEffect(() => {
    if (!ref.current?.contains(document.activeElement)) autoFocus(ref.current);
  }, []);
  return (
    <aside ref={ref} class="pane panel" aria-label={title} tabIndex={-1}>
      <header>
        <div class="lines">
          <h2>{title}</h2>
          {row && <bdi class="hint clip">{titleOf(row)}</bdi>}
        </div>
        {action}
        <IconButton icon="close" label={t.close} onClick={() => navigate(paths.conversation(id))} />
      </header>
      {children}
    </aside>
  );
}
