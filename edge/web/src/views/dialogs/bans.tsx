// The admins' dialogs that impose, list and lift the bans and mutes of a group.

import type { BanEntry } from "@hearth/client";
import { useState } from "preact/hooks";
import { http } from "../../connection/session.ts";
import { toastOnError } from "../../model/notices.ts";
import { nameOf } from "../../model/people.ts";
import { isolate, t } from "../../text/language.ts";
import { formatDate } from "../../text/time.ts";
import { useFetch } from "../controls/answer.tsx";
import { Avatar } from "../controls/avatar.tsx";
import { close, Dialog, show } from "../controls/dialog.tsx";
import { Form, Select } from "../controls/form.tsx";
import { More } from "../controls/more.tsx";
import { PeoplePicker } from "../controls/people-picker.tsx";

const HOUR_MS = 3_600_000;

type Kind = BanEntry["kind"];

export function Restrict({ id, user, kind }: { id: string; user: string; kind: Kind }) {
  const submit = async ({ hours }: Record<string, string>) => {
    const until_ms = Number(hours) ? Date.now() + Number(hours) * HOUR_MS : undefined;
    await http.put("/v1/groups/{id}/bans/{user}", { path: { id, user }, body: { kind, until_ms } });
    close();
  };
  return (
    <Dialog title={t[kind]}>
      <Form action={t[kind]} onSubmit={submit}>
        <p>{t[`${kind}Hint`](isolate(nameOf(user)))}</p>
        <Select<string> label={t.validFor} name="hours" options={{ 0: t.noLimit, ...t.hours }} />
      </Form>
    </Dialog>
  );
}

/** The picker reaches those whom no member list shows: channel readers and former members. */
export function Bans({ id }: { id: string }) {
  const [kind, setKind] = useState<Kind>("ban");
  return (
    <Dialog title={t.bansAndMutes}>
      <Page id={id} />
      <Select<Kind>
        label={t.action}
        options={{ ban: t.ban, mute: t.mute }}
        value={kind}
        onChange={setKind}
      />
      <PeoplePicker onPick={(user) => show(<Restrict id={id} user={user} kind={kind} />)} />
    </Dialog>
  );
}

function Page({ id, cursor }: { id: string; cursor?: string }) {
  const { data, status, reload } = useFetch(() =>
    http.get("/v1/groups/{id}/bans", { path: { id }, query: { cursor } }),
  );
  if (!data) return status;
  const lift = (user: string) =>
    toastOnError(http.delete("/v1/groups/{id}/bans/{user}", { path: { id, user } }).then(reload));
  return (
    <>
      {data.bans.map(({ user_id, kind, until_ms }) => (
        <div key={user_id} class="setting">
          <Avatar user={user_id} />
          <span class="lines">
            <strong>
              <bdi>{nameOf(user_id)}</bdi>
            </strong>
            <span class="hint">
              {kind === "ban" ? t.banned : t.muted} ·{" "}
              {until_ms ? t.until(formatDate(until_ms)) : t.noLimit}
            </span>
          </span>
          <button type="button" class="chip" onClick={() => lift(user_id)}>
            {t[`un${kind}`]}
          </button>
        </div>
      ))}
      {!cursor && data.bans.length === 0 && <p class="hint">{t.nothingHere}</p>}
      {data.next && (
        <More key={data.next}>
          <Page id={id} cursor={data.next} />
        </More>
      )}
    </>
  );
}
