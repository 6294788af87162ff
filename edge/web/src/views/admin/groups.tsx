// All groups and channels of the tenant. An admin manages who is in them, but reads no messages.

import type { ChangeMembers, ChangeSettings, GroupPayload, Role } from "@hearth/client";
import { useState } from "preact/hooks";
import { http } from "../../connection/session.ts";
import { hasFeature } from "../../identity/config.ts";
import { toastOnError } from "../../model/notices.ts";
import { activeCount, hasDirectory, matches, nameOf } from "../../model/people.ts";
import { ta } from "../../text/admin.ts";
import { isolate, t } from "../../text/language.ts";
import { useFetch } from "../controls/answer.tsx";
import { Avatar, GroupAvatar } from "../controls/avatar.tsx";
import { Dialog, show } from "../controls/dialog.tsx";
import { Form, Select, Switch } from "../controls/form.tsx";
import { Icon, IconButton } from "../controls/icon.tsx";
import { PeoplePicker, useDirectory } from "../controls/people-picker.tsx";
import { useSearch } from "../controls/search-field.tsx";
import { removalWarning } from "../details/members.tsx";
import { Erase } from "./erasures.tsx";
import { GroupPicker } from "./group-picker.tsx";
import { Empty, Row, useRecords } from "./lists.tsx";
import { groupName, readGroups } from "./names.ts";

const ROLES: Role[] = ["owner", "admin", "member"];
const MEMBERS_SHOWN = 8;

export function Groups() {
  const { field, query } = useSearch(t.findGroup);
  if (!hasDirectory.value)
    return (
      <>
        <p class="hint">{ta.noDirectory}</p>
        <GroupPicker onPick={(id) => show(<Group id={id} />)} />
      </>
    );
  return (
    <>
      {field}
      <List key={query} query={query} />
    </>
  );
}

function List({ query }: { query: string }) {
  const { items, isComplete, footer, reload } = useRecords(
    (cursor) => readGroups(query, cursor),
    (group) => group.conversation_id,
  );
  return (
    <>
      <ul class="records">
        {items.map(({ conversation_id: id, ...group }) => (
          <Row
            key={id}
            picture={<GroupAvatar {...group} />}
            title={group.name}
            facts={[t.memberCount(activeCount(group)), group.topic && isolate(group.topic)]}
            tags={[group.join_policy === "open" && ta.open, group.auto_join && ta.autoJoinTag]}
            onOpen={() => show(<Group id={id} onChange={reload} />)}
          />
        ))}
      </ul>
      {isComplete && items.length === 0 && <Empty />}
      {footer}
    </>
  );
}

function Group({ id, onChange }: { id: string; onChange?(): unknown }) {
  const path = { id };
  const { data: group, status, reload } = useFetch(() => http.get("/v1/groups/{id}", { path }));
  const apply = (
    request: () => Promise<unknown>,
    question?: { action: string; warning: string },
  ) => {
    if (!question) return toastOnError(request().finally(reload).then(onChange));
    const reopen = () => show(<Group id={id} onChange={onChange} />);
    show(
      <Dialog title={question.action}>
        <Form action={question.action} onSubmit={() => request().then(onChange).then(reopen)}>
          <p>{question.warning}</p>
        </Form>
      </Dialog>,
    );
  };
  const set = (body: ChangeSettings) =>
    apply(
      () => http.patch("/v1/groups/{id}", { path, body }),
      body.join_policy === "open" && group?.history_visibility !== "joined"
        ? { action: t.makeOpen, warning: t.makeOpenWarning }
        : undefined,
    );
  const change = (body: ChangeMembers) =>
    apply(
      () => http.post("/v1/groups/{id}/members", { path, body }),
      body.remove && { action: t.remove, warning: removalWarning(group, body.remove.join()) },
    );
  const name = groupName(id);
  return (
    <Dialog title={name}>
      {status}
      {group && <Access group={group} set={set} />}
      {group && <Members group={group} change={change} />}
      {group && hasFeature("compliance") && (
        <section class="admin-actions">
          <button
            type="button"
            class="item error"
            onClick={() => show(<Erase name={name} target={{ conversation_id: id }} />)}
          >
            <Icon name="trash" />
            {ta.eraseGroup}
          </button>
        </section>
      )}
    </Dialog>
  );
}

function Access({ group, set }: { group: GroupPayload; set(body: ChangeSettings): void }) {
  if (group.encryption === "mls") return <p class="hint">{ta.encryptedIsClosed}</p>;
  const isOpen = group.join_policy === "open";
  if (!isOpen && !hasDirectory.value) return null;
  return (
    <section>
      <Switch
        label={ta.anyoneJoins}
        on={isOpen}
        onChange={(on) =>
          set(on ? { join_policy: "open" } : { join_policy: "invite", auto_join: false })
        }
      />
      {isOpen && (
        <Switch
          label={ta.autoJoin}
          on={group.auto_join ?? false}
          onChange={(auto_join) => set({ auto_join })}
        />
      )}
    </section>
  );
}

function Members({ group, change }: { group: GroupPayload; change(body: ChangeMembers): void }) {
  const { field, query } = useSearch(ta.findMember);
  const [limit, setLimit] = useState(MEMBERS_SHOWN);
  const [action, setAction] = useState<"add" | "remove" | Role>("add");
  // Only loaded names can match. The directory supplies those of the other members.
  useDirectory(query);
  const found = group.members
    .filter(({ user_id }) => matches(user_id, query))
    .sort((a, b) => ROLES.indexOf(a.role) - ROLES.indexOf(b.role));
  const pick = (user: string) =>
    change(
      action === "add" || action === "remove"
        ? { [action]: [user] }
        : { roles: { [user]: action } },
    );
  return (
    <>
      <section>
        <h3>{t.memberCount(activeCount(group))}</h3>
        {(query || group.members.length > MEMBERS_SHOWN) && field}
        <ul class="admin-members">
          {found.slice(0, limit).map(({ user_id: user, role }) => (
            <li key={user}>
              <Avatar user={user} />
              <Select
                label={nameOf(user)}
                options={t.roles}
                value={role}
                onChange={(next) => change({ roles: { [user]: next } })}
              />
              <IconButton
                icon="close"
                label={`${t.remove}: ${nameOf(user)}`}
                onClick={() => change({ remove: [user] })}
              />
            </li>
          ))}
        </ul>
        {found.length > limit && (
          <button type="button" class="chip" onClick={() => setLimit(4 * limit)}>
            {t.showMore}
          </button>
        )}
      </section>
      <section>
        {/* Members who are not listed, such as the readers of a channel, are managed by name. */}
        {group.members.length < group.member_count || action !== "add" ? (
          <Select<typeof action>
            label={t.action}
            options={{ add: t.addPeople, remove: t.remove, ...t.makeRole }}
            value={action}
            onChange={setAction}
          />
        ) : (
          <h3>{t.addPeople}</h3>
        )}
        <PeoplePicker
          withMe
          onlyActive={action === "add"}
          except={action === "add" ? group.members.map(({ user_id }) => user_id) : []}
          onPick={pick}
        />
      </section>
    </>
  );
}
