// Lists who reacted to a message. Admins can remove reactions here.

import type { MessagePayload as Message } from "@hearth/client";
import { useState } from "preact/hooks";
import { http } from "../../connection/session.ts";
import type { Conversation } from "../../model/conversation.ts";
import { toastOnError } from "../../model/notices.ts";
import { nameOf } from "../../model/people.ts";
import { isolate, t } from "../../text/language.ts";
import { useFetch } from "../controls/answer.tsx";
import { Avatar } from "../controls/avatar.tsx";
import { confirm, Dialog } from "../controls/dialog.tsx";
import { IconButton } from "../controls/icon.tsx";
import { More } from "../controls/more.tsx";

const ROUTE = "/v1/conversations/{id}/messages/{seq}/reactions/{emoji}";

interface Props {
  conversation: Conversation;
  message: Message;
  emoji?: string;
}

export function Reactors({ conversation, message, emoji }: Props) {
  const [chosen, setChosen] = useState(emoji);
  const { seq, reactions = [] } = conversation.message(message.seq) ?? message;
  const current = reactions.find((it) => it.emoji === chosen) ?? reactions[0];
  const path = { id: conversation.id, seq, emoji: current?.emoji ?? "" };
  const mayRemove = conversation.canModerate.value;
  const removeAll = () =>
    confirm(t.remove, t.removeReactionsWarning(path.emoji), () =>
      http.delete(ROUTE, { path, query: { all: true } }),
    );
  return (
    <Dialog title={t.whoReacted}>
      <div class="chips">
        {reactions.map((it) => (
          <button
            key={it.emoji}
            type="button"
            class="chip"
            aria-pressed={it === current}
            onClick={() => setChosen(it.emoji)}
          >
            <bdi class="clip">{it.emoji}</bdi> {it.count}
          </button>
        ))}
      </div>
      {current ? (
        <Page key={path.emoji} path={path} mayRemove={mayRemove} />
      ) : (
        <p class="hint">{t.nothingHere}</p>
      )}
      {!mayRemove && conversation.group.value?.kind === "channel" && (
        <p class="hint">{t.kindHints.channel}</p>
      )}
      {current && mayRemove && (
        <button type="button" class="button" onClick={removeAll}>
          {t.removeReactions}
        </button>
      )}
    </Dialog>
  );
}

interface PageProps {
  path: { id: string; seq: number; emoji: string };
  mayRemove: boolean;
  cursor?: string;
}

function Page({ path, mayRemove, cursor }: PageProps) {
  const { data, status } = useFetch(() => http.get(ROUTE, { path, query: { cursor } }));
  const [removed, setRemoved] = useState<string[]>([]);
  const remove = async (user_id: string) => {
    await http.delete(ROUTE, { path, query: { user_id } });
    setRemoved((earlier) => [...earlier, user_id]);
  };
  const users = data?.users.filter((user) => !removed.includes(user));
  return (
    <div>
      {status}
      <ul>
        {users?.map((user) => (
          <li key={user} class="item">
            <Avatar user={user} />
            <span class="lines">
              <bdi class="clip">{nameOf(user)}</bdi>
            </span>
            {mayRemove && (
              <IconButton
                icon="trash"
                label={t.removeReactionOf(isolate(nameOf(user)))}
                onClick={() => toastOnError(remove(user))}
              />
            )}
          </li>
        ))}
      </ul>
      {data?.next && (
        <More>
          <Page path={path} mayRemove={mayRemove} cursor={data.next} />
        </More>
      )}
    </div>
  );
}
