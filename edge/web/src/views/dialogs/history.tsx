// Dialogs that navigate a conversation's history: by date, and by thread.

import type { MessagePayload as Message } from "@hearth/client";
import type { Conversation } from "../../model/conversation.ts";
import { excerpt } from "../../model/mentions.ts";
import { isBlocked, nameOf } from "../../model/people.ts";
import { markThreadsRead, unreadThreads } from "../../model/threads.ts";
import { navigate, paths } from "../../route.ts";
import { summaryOf } from "../../text/files.ts";
import { t } from "../../text/language.ts";
import { formatShort } from "../../text/time.ts";
import { useFetch } from "../controls/answer.tsx";
import { Avatar } from "../controls/avatar.tsx";
import { close, Dialog } from "../controls/dialog.tsx";
import { Form } from "../controls/form.tsx";
import { More } from "../controls/more.tsx";

const THREADS_PER_PAGE = 15;
const REQUESTS_PER_PAGE = 5;
const MESSAGES_PER_REQUEST = 200;

interface Props {
  conversation: Conversation;
}

export function JumpToDate({ conversation }: Props) {
  const jump = async ({ date }: Record<string, string>) => {
    // A date without a time would be parsed as UTC.
    const at_ms = Math.max(0, new Date(`${date}T00:00`).getTime());
    const [first] = (await conversation.history({ at_ms, limit: 1 })).messages;
    close();
    navigate(paths.conversation(conversation.id));
    await conversation.timeline.jump({ seq: first?.seq, highlight: true, focus: !first?.thread });
  };
  return (
    <Dialog title={t.jumpToDate}>
      <Form action={t.jump} onSubmit={jump}>
        <label class="field">
          {t.date}
          <input type="date" name="date" max="9999-12-31" required autoFocus />
        </label>
      </Form>
    </Dialog>
  );
}

export function Threads({ conversation }: Props) {
  return (
    <Dialog title={t.threads}>
      <div class="hits">
        <ThreadPage conversation={conversation} listed={[]} />
      </div>
      {unreadThreads(conversation.id).length > 0 && (
        <button type="button" class="button" onClick={() => markThreadsRead(conversation.id)}>
          {t.markAllRead}
        </button>
      )}
    </Dialog>
  );
}

interface PageProps extends Props {
  before?: number;
  /** The roots on earlier pages. */
  listed: number[];
}

function ThreadPage(props: PageProps) {
  const { conversation, listed } = props;
  const { data, status } = useFetch(() => findThreads(props));
  if (!data) return <div class="item">{status}</div>;
  const all = [...listed, ...data.threads.map(({ root }) => root.seq)];
  return (
    <>
      {data.threads.map((thread) => (
        <Thread key={thread.root.seq} id={conversation.id} {...thread} />
      ))}
      {data.next ? (
        <More>
          <ThreadPage conversation={conversation} before={data.next} listed={all} />
        </More>
      ) : (
        all.length === 0 && <p class="item hint">{t.nothingHere}</p>
      )}
    </>
  );
}

/** Reads the history backwards, which finds the threads in the order of their latest replies. */
async function findThreads({ conversation, before, listed }: PageProps) {
  const [scanned, latest] = [new Map<number, Message>(), new Map<number, Message>()];
  let next = before;
  for (
    let requests = 0;
    requests < REQUESTS_PER_PAGE && latest.size < THREADS_PER_PAGE;
    requests++
  ) {
    const page = await conversation.history({ before: next, limit: MESSAGES_PER_REQUEST });
    for (const message of page.messages.toReversed()) {
      const { seq, thread, deleted } = message;
      scanned.set(seq, message);
      if (latest.size === THREADS_PER_PAGE) continue;
      next = seq;
      if (thread && !deleted && !latest.has(thread) && !listed.includes(thread))
        latest.set(thread, message);
    }
    if (!page.has_more && latest.size < THREADS_PER_PAGE) next = undefined;
    if (!next) break;
  }
  const threads = [...latest].map(async ([seq, reply]) => {
    const root = scanned.get(seq) ?? (await conversation.readMessage(seq));
    return root ? [{ root, reply }] : [];
  });
  return { threads: (await Promise.all(threads)).flat(), next };
}

function Thread({ id, root, reply }: { id: string; root: Message; reply: Message }) {
  const { seq, sender, username, mentions = [], thread_replies = 0 } = root;
  const open = () => {
    close();
    navigate(paths.thread(id, seq));
  };
  return (
    <button type="button" class="item" onClick={open}>
      <Avatar user={sender} name={username} />
      <span class="lines">
        <strong class="clip">
          <bdi>{nameOf(sender)}</bdi>
        </strong>
        <bdi class="clip">
          {isBlocked(sender) ? t.folded : excerpt(summaryOf(root), mentions) || t.deleted}
        </bdi>
        <span class="hint">
          {t.replies(thread_replies)} · {formatShort(reply.ts_ms)}
        </span>
      </span>
      {unreadThreads(id).includes(seq) && (
        <span class="unread-dot" role="img" aria-label={t.newReplies} />
      )}
    </button>
  );
}
