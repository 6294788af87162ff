// The tenant's directory: its open groups and its people.

import type { GroupEntry } from "@hearth/client";
import { useEffect } from "preact/hooks";
import { http, me } from "../../connection/session.ts";
import { chat, inbox } from "../../model/chat.ts";
import { toastOnError } from "../../model/notices.ts";
import {
  activeCount,
  nameOf,
  presenceText,
  profile,
  readDirectory,
  watch,
} from "../../model/people.ts";
import { may, mayWriteTo } from "../../model/rights.ts";
import { paths } from "../../route.ts";
import { t } from "../../text/language.ts";
import { Avatar, ConversationAvatar } from "../controls/avatar.tsx";
import { show } from "../controls/dialog.tsx";
import { Icon } from "../controls/icon.tsx";
import { Name, Username } from "../controls/name.tsx";
import { useSearch } from "../controls/search-field.tsx";
import { NewConversation, showProfile } from "../dialogs/lazy.tsx";
import { openDirect, openGroup } from "../dialogs/open.ts";
import { Frame, Items, usePages } from "./frame.tsx";

const PAGE = 50;

export function Groups() {
  const { field, query } = useSearch(t.findGroup);
  const read = async (cursor?: string) => {
    const page = await http.get("/v1/groups", {
      query: { query: query || undefined, cursor, limit: PAGE },
    });
    return { items: page.groups, next: page.next };
  };
  const pages = usePages(read, (group) => group.conversation_id, query);
  const create = (
    <button type="button" class="chip" onClick={() => show(<NewConversation open />)}>
      <Icon name="plus" />
      {t.newGroup}
    </button>
  );
  return (
    <Frame name="groups" action={may("create_group") && create}>
      {field}
      <Items pages={pages} empty={query ? t.noHits : t.noGroups}>
        {(group) => <Group key={group.conversation_id} {...group} />}
      </Items>
    </Frame>
  );
}

function Group(group: GroupEntry) {
  const { conversation_id: id, name, topic } = group;
  const row = inbox.row(id);
  const join = async () => openGroup(await http.post("/v1/groups/{id}/join", { path: { id } }));
  const summary = (
    <>
      <ConversationAvatar row={row ?? group} />
      <span class="lines">
        <strong class="clip">
          <bdi>{name}</bdi>
        </strong>
        <span class="hint excerpt">
          {t.memberCount(activeCount(group))}
          {topic && " · "}
          <bdi>{topic}</bdi>
        </span>
      </span>
    </>
  );
  if (row || group.joined)
    return (
      <li>
        <a class="item" href={paths.conversation(id)}>
          {summary}
          <span class="hint">{t.joined}</span>
        </a>
      </li>
    );
  return (
    <li>
      <div class="item">{summary}</div>
      <button
        type="button"
        class="chip accent"
        aria-label={`${t.join}: ${name}`}
        onClick={() => toastOnError(join())}
      >
        {t.join}
      </button>
    </li>
  );
}

export function People() {
  const { field, query } = useSearch(t.findPerson);
  const pages = usePages(
    (cursor) => readDirectory({ query: query || undefined, cursor, limit: PAGE }),
    String,
    query,
  );
  const { items } = pages.state.value;
  useEffect(() => items && watch(items.slice(-PAGE).filter((user) => user !== me)), [items]);
  return (
    <Frame name="people">
      {field}
      <Items pages={pages} empty={t.nobodyFound}>
        {(user) => <Person key={user} user={user} />}
      </Items>
    </Frame>
  );
}

function Person({ user }: { user: string }) {
  const { bot, status_text } = profile(user) ?? {};
  const { state = "offline", last_seen_ms } = chat.people.presence(user).value ?? {};
  // A hidden presence also reads as offline.
  const isKnown = state !== "offline" || last_seen_ms;
  const facts = [user === me ? t.you : isKnown && presenceText(user), bot && t.bot, status_text];
  return (
    <li>
      <button type="button" class="item" onClick={() => showProfile(user)}>
        <Avatar user={user} withPresence />
        <span class="lines">
          <strong class="line">
            <Name user={user} />
            <Username user={user} />
          </strong>
          <bdi class="hint clip">{facts.filter(Boolean).join(" · ")}</bdi>
        </span>
      </button>
      {user !== me && mayWriteTo(user) && (
        <button
          type="button"
          class="chip"
          aria-label={`${t.writeTo}: ${nameOf(user)}`}
          onClick={() => toastOnError(openDirect(user))}
        >
          {t.writeTo}
        </button>
      )}
    </li>
  );
}
