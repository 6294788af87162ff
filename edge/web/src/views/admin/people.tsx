// The people of the tenant: those in its directory, and accounts that the directory does not list.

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
import { hasAccounts, indexSubjects, readAccounts, readSuspensions } from "./names.ts";
import { Person } from "./person.tsx";

const UNLISTED_PAGE = 50;

async function readStanding() {
  const [accounts, list] = await Promise.all([
    readAccounts(),
    hasFeature("moderation") ? readSuspensions() : { suspensions: [] },
  ]);
  return { accounts, suspensions: list.suspensions };
}

export function People() {
  const { field, query } = useSearch(t.findPerson);
  // As a list of one record, this is refreshed with the other lists and survives a failed reload.
  const { items, footer, reload } = useRecords(
    async () => ({ items: [await readStanding()] }),
    String,
  );
  const [data] = items;
  return (
    <>
      {hasAccounts() ? <Invitations /> : <p class="hint">{ta.managedByProvider}</p>}
      {field}
      {data && <List key={query} query={query} {...data} onChange={reload} />}
      {footer}
    </>
  );
}

type Props = Awaited<ReturnType<typeof readStanding>> & { query: string; onChange(): unknown };

function List({ query, accounts, suspensions, onChange }: Props) {
  const { items, isComplete, footer } = useRecords(
    (cursor) => readDirectory({ query: query || undefined, cursor }),
    String,
  );
  const [unlistedMax, setUnlistedMax] = useState(UNLISTED_PAGE);
  useEffect(() => inBackground(indexSubjects(items)), [items.length]);
  const unlisted = (isComplete ? accounts : [])
    .filter((it) => foldName(it.username).includes(foldName(query)) || matches(it.user_id, query))
    .map(({ user_id }) => user_id)
    .filter((user) => !items.includes(user));
  const users = [...new Set([...items, ...unlisted.slice(0, unlistedMax)])];
  const describe = (user: string) => {
    const account = accounts.find(({ user_id }) => user_id === user);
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
      {unlisted.length > unlistedMax && (
        <button type="button" class="button" onClick={() => setUnlistedMax(2 * unlistedMax)}>
          {t.showMore}
        </button>
      )}
      {isComplete && users.length === 0 && <Empty text={t.noHits} />}
      {isComplete && users.length === 0 && query && isOpaque(query) === isOpaque(me) && (
        <button type="button" class="button" onClick={() => open(query)}>
          {ta.useId(isolate(query))}
        </button>
      )}
    </>
  );
}
