// The message list and the composer below it, used for both conversations and threads.

import type { OutboxEntry } from "@hearth/client";
import { useLayoutEffect, useMemo } from "preact/hooks";
import { me, state, suspension, tabs } from "../../connection/session.ts";
import type { Conversation } from "../../model/conversation.ts";
import { type Draft, draftOf } from "../../model/draft.ts";
import * as inbox from "../../model/inbox.ts";
import { attempt, explain } from "../../model/notices.ts";
import { entries, failures } from "../../model/outbox.ts";
import { blocked, nameOf, presence, setBlocked } from "../../model/people.ts";
import { allowNotifications, shouldOffer } from "../../model/push.ts";
import { rowsOf } from "../../model/rows.ts";
import type { Timeline } from "../../model/timeline.ts";
import { typists } from "../../model/typing.ts";
import { route } from "../../route.ts";
import { wordsOf } from "../../text/files.ts";
import { isolate, t } from "../../text/language.ts";
import { excerpt } from "../../text/markdown.tsx";
import { Fireplace } from "../fireplace.tsx";
import { OtherRegions } from "../welcome.tsx";
import { Composer } from "./composer.tsx";
import { Feed } from "./feed.tsx";
import { HeldMessages } from "./uploads.tsx";

/** The state shared by all components of one pane. */
export interface Place {
  conversation: Conversation;
  timeline: Timeline;
  draft: Draft;
}

export function Pane({ conversation, timeline }: Omit<Place, "draft">) {
  const place = useMemo(
    () => ({ conversation, timeline, draft: draftOf(conversation.id, timeline.thread) }),
    [conversation, timeline],
  );
  useLayoutEffect(() => {
    const save = () => place.draft.save();
    // Save on a route change, before the inbox renders the draft's preview.
    const unsubscribe = route.subscribe(save);
    const adopt = (event: StorageEvent) => place.draft.adopt(event);
    addEventListener("pagehide", save);
    addEventListener("storage", adopt);
    return () => {
      unsubscribe();
      removeEventListener("pagehide", save);
      removeEventListener("storage", adopt);
    };
  }, [place]);
  return (
    <>
      {!timeline.thread && <NotificationOffer />}
      <Messages place={place} />
      <Footer place={place} />
    </>
  );
}

export function typingLine(id: string): string {
  const [first, second] = typists(id);
  if (second) return t.severalTyping;
  return first ? t.typing(isolate(nameOf(first))) : "";
}

function Messages({ place }: { place: Place }) {
  const { conversation, timeline } = place;
  const rows = rowsOf(
    timeline,
    entries.value.filter((entry) => entry.conversation === conversation.id),
    me,
  );
  if (rows.length > 0) return <Feed key={timeline.target.value.key} place={place} rows={rows} />;
  if (!timeline.window.value)
    return <p class="empty hint">{state.value.phase === "offline" ? t.notCached : t.loading}</p>;
  const other = inbox.row(conversation.id)?.counterpart;
  return (
    <div class="empty">
      <Fireplace />
      <p class="lead">{conversation.mayPost.value ? t.firstWord : t.noMessages}</p>
      {other && presence.value.get(other)?.state !== "online" && <OtherRegions user={other} />}
    </div>
  );
}

function Footer({ place }: { place: Place }) {
  const {
    conversation: { id, mayPost },
    timeline: { thread },
  } = place;
  const other = inbox.row(id)?.counterpart;
  const failed = failures(id).filter((entry) => !thread || threadOf(entry) === thread);
  const barred = suspension.value
    ? t.suspended(isolate(suspension.value))
    : !mayPost.value && t.adminsOnly;
  const composer = barred ? <p class="note">{barred}</p> : <Composer place={place} />;
  return (
    <footer>
      <div class="failures">
        {failed.map((entry) => (
          <Failure key={entry.id} place={place} entry={entry} />
        ))}
        <HeldMessages draft={place.draft} />
      </div>
      <p class="typing hint clip">{!thread && typingLine(id)}</p>
      {other && blocked.value.includes(other) ? (
        <p class="note">
          {t.youBlocked}
          <button type="button" class="chip" onClick={() => attempt(setBlocked(other, false))}>
            {t.unblock}
          </button>
        </p>
      ) : (
        composer
      )}
    </footer>
  );
}

/**
 * Offers notifications. The browser's prompt is shown only after the user accepts here, because
 * denying that prompt is permanent.
 */
function NotificationOffer() {
  if (!shouldOffer.value) return null;
  const answer = (on: boolean) => {
    attempt(allowNotifications(on));
    document.querySelector("textarea")?.focus();
  };
  return (
    <p class="note offer">
      {t.notifyOffer}
      <button type="button" class="chip accent" onClick={() => answer(true)}>
        {t.notifyMe}
      </button>
      <button type="button" class="chip" onClick={() => answer(false)}>
        {t.noThanks}
      </button>
    </p>
  );
}

/** Shows a rejected operation above the composer, where it cannot scroll out of view. */
function Failure({
  place: { draft, timeline, conversation },
  entry,
}: {
  place: Place;
  entry: OutboxEntry;
}) {
  const body = "body" in entry.payload ? wordsOf(entry.payload) : "";
  const editable =
    body &&
    !("attachments" in entry.payload) &&
    conversation.mayPost.value &&
    threadOf(entry) === timeline.thread;
  const discard = () => tabs.call("discard", entry.id);
  const edit = () => {
    if (entry.type === "message.edit") draft.edit(entry.payload);
    if (entry.type === "message.send") {
      draft.reply(entry.payload.reply_to);
      draft.type(`${body}\n${draft.content.value.text}`.trimEnd());
    }
    draft.save();
    discard();
  };
  return (
    <div class="failure">
      <p class="lines" role="alert">
        <span class="error">
          {entry.type === "message.send" ? t.notSent : t.notChanged}: {explain(entry.error)}
        </span>
        <bdi class="clip">{excerpt(body)}</bdi>
      </p>
      <button type="button" class="chip" onClick={() => tabs.call("retry", entry.id)}>
        {t.retry}
      </button>
      {editable && (
        <button type="button" class="chip" onClick={edit}>
          {t.edit}
        </button>
      )}
      <button type="button" class="chip" onClick={discard}>
        {t.discard}
      </button>
    </div>
  );
}

function threadOf(entry: OutboxEntry): number | undefined {
  return entry.type === "message.send" ? entry.payload.thread : undefined;
}
