// The people of the tenant: those in its directory, and accounts that the directory does not list.

import type { AccountEntry, Suspension } from "@hearth/client";
import { useEffect, useState } from "preact/hooks";
import { me } from "../../connection/session.ts";
import { hasFeature } from "../../identity/config.ts";
import { matches, nameOf, profile, readDirectory } from "../../model/people.ts";
import { TENANT_ROLES } from "../../model/roles.ts";
import { inBackground } from "../../model/schedule.ts";
import { ta } from "../../text/admin.ts";
import { isolate, t } from "../../text/language.ts";
import { foldName, isOpaque } from "../../text/names.ts";
import { Avatar } from "../controls/avatar.tsx";
import { show } from "../controls/dialog.tsx";
import { useSearch } from "../controls/search-field.tsx";
import { Invitations } from "./invitations.tsx";
import { Empty, Row, useRecords } from "./lists.tsx";
import { hasAccounts, indexSubjects, readAccount, readAccounts, readSuspensions } from "./names.ts";
import { Person } from "./person.tsx";

const UNLISTED_PAGE = 50;

export function People() {
  const { field, query } = useSearch(t.findPerson);
  const accounts = useRecords(readAccounts, ({ user_id }) => user_id);
  // As a list of one record, this is refreshed with the other lists and survives a failed reload.
  const { items, footer, reload } = useRecords(
    async () => ({
      items: [hasFeature("moderation") ? await readSuspensions() : { suspensions: [] }],
    }),
    String,
  );
  const [data] = items;
  const onChange = () => Promise.all([accounts.reload(), reload()]);
  return (
    <>
      {hasAccounts() ? <Invitations /> : <p class="hint">{ta.managedByProvider}</p>}
      {field}
      {data && <List key={query} query={query} accounts={accounts} {...data} onChange={onChange} />}
      {footer}
    </>
  );
}

interface Props {
  query: string;
  accounts: ReturnType<typeof useRecords<AccountEntry>>;
  suspensions: Suspension[];
  onChange(): unknown;
}

function List({ query, accounts, suspensions, onChange }: Props) {
  const { items, isComplete, footer } = useRecords(
    (cursor) => readDirectory({ query: query || undefined, cursor }),
    String,
  );
  const [unlistedMax, setUnlistedMax] = useState(UNLISTED_PAGE);
  const [lookedUp, setLookedUp] = useState<(AccountEntry | undefined)[]>([]);
  const find = (user: string, list: typeof lookedUp) => list.find((it) => it?.user_id === user);
  useEffect(() => inBackground(indexSubjects(items)), [items.length]);
  // The people on the screen whose accounts lie beyond the loaded ones.
  useEffect(() => {
    if (accounts.isComplete || accounts.items.length === 0) return;
    const missing = items.filter((user) => !find(user, accounts.items));
    inBackground(lookUp(missing).then(setLookedUp));
  }, [items.length, accounts.items]);
  const unlisted = (isComplete ? accounts.items : [])
    .filter((it) => foldName(it.username).includes(foldName(query)) || matches(it.user_id, query))
    .map(({ user_id }) => user_id)
    .filter((user) => !items.includes(user));
  const users = [...new Set([...items, ...unlisted.slice(0, unlistedMax)])];
  const describe = (user: string) => {
    const account = find(user, accounts.items) ?? find(user, lookedUp);
    const suspension = suspensions.find((it) => it.user_id === user);
    const name = account && !profile(user)?.display_name ? account.username : nameOf(user);
    return { user, name, account, suspension };
  };
  const open = (user: string) => show(<Person {...describe(user)} onChange={onChange} />);
  return (
    <>
      <ul class="records" aria-label={t.people}>
        {users.map(describe).map(({ user, name, account, suspension }) => (
          <Row
            key={user}
            picture={<Avatar user={user} />}
            title={name}
            facts={[
              account ? isolate(account.username) : !isOpaque(user) && isolate(user),
              user === me && t.you,
            ]}
            tags={[
              ...TENANT_ROLES.map((role) => account?.roles.includes(role) && ta.roles[role]),
              suspension && ta.suspended,
              account?.deactivated && t.deactivated,
            ]}
            onOpen={() => open(user)}
          />
        ))}
      </ul>
      {footer}
      {isComplete && unlisted.length <= unlistedMax && accounts.footer}
      {unlisted.length > unlistedMax && (
        <button type="button" class="button" onClick={() => setUnlistedMax(2 * unlistedMax)}>
          {t.showMore}
        </button>
      )}
      {isComplete && accounts.isComplete && users.length === 0 && <Empty text={t.noHits} />}
      {isComplete && users.length === 0 && query && isOpaque(query) === isOpaque(me) && (
        <button type="button" class="button" onClick={() => open(query)}>
          {ta.useId(isolate(query))}
        </button>
      )}
    </>
  );
}

/** Reads one account at a time, because a user may have only a few requests open. */
async function lookUp(users: string[]) {
  const found = [];
  for (const user of users) found.push(await readAccount(user));
  return found;
}
