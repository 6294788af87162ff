// A message outside its conversation. The server's lists contain only its seq.

import type { MessagePayload as Message } from "@hearth/client";
import { applyChange } from "@hearth/client/state";
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { me, online } from "../../connection/session.ts";
import { inbox } from "../../model/chat.ts";
import { readMessage } from "../../model/conversation.ts";
import { titleOf } from "../../model/inbox.ts";
import { excerpt } from "../../model/mentions.ts";
import { errorText } from "../../model/notices.ts";
import { isBlocked, nameOf } from "../../model/people.ts";
import { onEvent } from "../../model/start.ts";
import { summaryOf } from "../../text/files.ts";
import { t } from "../../text/language.ts";
import { formatShort } from "../../text/time.ts";
import { Avatar } from "../controls/avatar.tsx";

interface Loaded {
  message?: Message;
  error?: string;
}

/** Reads a message and keeps it current. Reads nothing while `seq` is undefined. */
export function useMessage(id: string, seq: number | undefined): Loaded {
  const [loaded, setLoaded] = useState<Loaded>({});
  useEffect(() => {
    if (!seq) return setLoaded({});
    let isCurrent = true;
    const read = () =>
      readMessage(id, seq).then(
        (message) => isCurrent && setLoaded(message ? { message } : { error: t.errors.not_found }),
        (error) => isCurrent && setLoaded((old) => ({ ...old, error: errorText(error) })),
      );
    void read();
    const unsubscribe = onEvent((event) => {
      if (!("conversation" in event) || event.conversation !== id) return;
      const { type } = event;
      if (type === "message" || type === "edited" || type === "deleted")
        setLoaded((old) => (old.message ? { message: applyChange(old.message, event, me) } : old));
      const isStale = type === "updated" && (event.payload.first_seq || event.payload.rewritten);
      if (isStale || type === "outdated" || type === "rewound") void read();
    });
    return () => {
      isCurrent = false;
      unsubscribe();
    };
  }, [id, seq, online.value]);
  return loaded;
}

export function senderOf({ username, sender }: Message): string {
  return username ? `${username} (${t.bot})` : nameOf(sender);
}

export function textOf(message: Message): string {
  if (message.deleted) return t.deleted;
  return isBlocked(message) ? t.folded : excerpt(summaryOf(message), message.mentions ?? []);
}

interface Props extends Loaded {
  /** The conversation to name, if the list covers several. */
  conversation?: string;
  timeMs?: number;
  children?: ComponentChildren;
}

export function Summary({ message, error, conversation = "", timeMs, children }: Props) {
  const row = inbox.row(conversation);
  return (
    <>
      {message ? <Avatar user={message.sender} name={message.username} /> : <span class="avatar" />}
      <span class="lines">
        <span class="line">
          <strong class="clip">
            <bdi>{message ? senderOf(message) : "…"}</bdi>
          </strong>
          {row && (
            <bdi class="hint clip">
              {row.counterpart === message?.sender ? t.kinds.direct : titleOf(row)}
            </bdi>
          )}
          {message && <time class="hint">{formatShort(timeMs ?? message.ts_ms)}</time>}
        </span>
        <bdi class="excerpt">{message ? textOf(message) : (error ?? t.loading)}</bdi>
        {children}
      </span>
    </>
  );
}
