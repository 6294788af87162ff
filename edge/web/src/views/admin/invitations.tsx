// Creates, lists and revokes the links with which people create an account.

import { http } from "../../connection/session.ts";
import { ta } from "../../text/admin.ts";
import { t } from "../../text/language.ts";
import { formatDate } from "../../text/time.ts";
import { confirm, Dialog, show } from "../controls/dialog.tsx";
import { Copyable, Form, Select } from "../controls/form.tsx";
import { Icon } from "../controls/icon.tsx";
import { Row, useRecords } from "./lists.tsx";

const USES = [1, 5, 10, 25, 100];

export function Invitations() {
  const { items, footer, reload } = useRecords(
    async (cursor) => {
      const { invitations, next } = await http.get("/v1/invitations", { query: { cursor } });
      return { items: invitations, next };
    },
    (it) => it.invitation_id,
  );
  const revoke = (id: string) =>
    confirm(ta.revoke, ta.revokeWarning, () =>
      http.delete("/v1/invitations/{id}", { path: { id } }).then(reload),
    );
  const resume = (id: string) =>
    confirm(t.hookResume, t.hookRevoked, () =>
      http.post("/v1/invitations/{id}/resume", { path: { id } }).then(reload),
    );
  return (
    <>
      <button
        type="button"
        class="button primary"
        onClick={() => show(<Invite onCreated={reload} />)}
      >
        <Icon name="plus" />
        {t.invitePeople}
      </button>
      {items.length > 0 && (
        <details open>
          <summary>{ta.openInvitations}</summary>
          <ul class="records">
            {items.map(
              ({ invitation_id: id, created_ms, uses, max_uses, expires_at_ms, paused }) => (
                <Row
                  key={id}
                  picture={<Icon name="link" />}
                  title={ta.createdAt(formatDate(created_ms))}
                  facts={[ta.used(uses, max_uses), t.until(formatDate(expires_at_ms))]}
                >
                  {paused && (
                    <button type="button" class="chip" onClick={() => resume(id)}>
                      {t.hookResume}
                    </button>
                  )}
                  <button type="button" class="chip" onClick={() => revoke(id)}>
                    {ta.revoke}
                  </button>
                </Row>
              ),
            )}
          </ul>
        </details>
      )}
      {footer}
    </>
  );
}

function Invite({ onCreated }: { onCreated(): unknown }) {
  const create = async ({ uses, hours }: Record<string, string>) => {
    const body = { max_uses: Number(uses), ttl_s: Number(hours) * 3_600 };
    const link = await http.post("/v1/invitations", { body });
    show(<SecretLink title={t.invitePeople} hint={ta.inviteHint} {...link} />);
    onCreated();
  };
  const uses = Object.fromEntries(USES.map((count) => [count, ta.peopleCount(count)]));
  return (
    <Dialog title={t.invitePeople}>
      <Form action={t.createLink} onSubmit={create}>
        <p>{ta.inviteHint}</p>
        <Select label={ta.linkFor} name="uses" options={uses} />
        <Select label={t.validFor} name="hours" options={t.hours} value="168" />
      </Form>
    </Dialog>
  );
}

export function SecretLink(props: {
  title: string;
  hint: string;
  url: string;
  expires_at_ms: number;
}) {
  return (
    <Dialog title={props.title}>
      <p>{props.hint}</p>
      <Copyable label={ta.link} text={props.url} />
      <p class="hint">
        {t.shownOnce} {ta.expires(formatDate(props.expires_at_ms))}
      </p>
    </Dialog>
  );
}
