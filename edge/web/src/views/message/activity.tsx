// The lines between messages that report joins, leaves and changes to the group.

import { useState } from "preact/hooks";
import type { Entry } from "../../model/activity.ts";
import type { Conversation } from "../../model/conversation.ts";
import { listNames, nameOf } from "../../model/people.ts";
import { isolate, t } from "../../text/language.ts";

const SHOWN_MAX = 5;

interface Props {
  conversation: Conversation;
  afterVer?: number;
  beforeVer?: number;
}

export function ActivityLines({ conversation, afterVer = 0, beforeVer = Infinity }: Props) {
  const [limit, setLimit] = useState(SHOWN_MAX);
  const entries = conversation.activity.between(afterVer, beforeVer);
  if (entries.length === 0) return null;
  return (
    <div class="activity">
      {entries.length > limit && (
        <button type="button" class="chip" onClick={() => setLimit(5 * limit)}>
          {t.showMore}
        </button>
      )}
      {entries.slice(-limit).map((entry) => (
        <p key={entry.ver}>{describe(entry, conversation)}</p>
      ))}
    </div>
  );
}

function describe({ ver, by, added, removed, changed }: Entry, conversation: Conversation): string {
  const name = isolate(nameOf(by));
  const others = removed.filter((user) => user !== by);
  const title = changed.includes("name") && titleAfter(ver, conversation);
  const settings = {
    name: title ? t.renamedTo(name, isolate(title)) : t.renamed(name),
    topic: t.changedTopic(name),
    avatar_media_id: t.changedPicture(name),
  };
  return [
    added.includes(by)
      ? t.userJoined(name)
      : added.length > 0 && t.userAdded(name, listNames(added)),
    others.length > 0 && t.userRemoved(name, listNames(others)),
    removed.includes(by) && t.userLeft(name),
    ...changed.map((setting) => settings[setting]),
  ]
    .filter(Boolean)
    .join(" · ");
}

/** The server keeps no former names, so only the result of the latest rename is known. */
function titleAfter(ver: number, { activity, timeline, group }: Conversation) {
  const isReplaced = activity
    .between(ver, Infinity)
    .some(({ changed }) => changed.includes("name"));
  return !isReplaced && !timeline.window.value?.hasNewer && group.value?.name;
}
