// Creates an invite link and shows it once, because the group stores only its hash.

import { useState } from "preact/hooks";
import { http, state } from "../../connection/session.ts";
import type { Conversation } from "../../model/conversation.ts";
import { toastOnError } from "../../model/notices.ts";
import { paths } from "../../route.ts";
import { t } from "../../text/language.ts";
import { close, confirm, Dialog } from "../controls/dialog.tsx";
import { Copyable, Form, Select } from "../controls/form.tsx";

export function InviteLink({ conversation: { id, canModerate } }: { conversation: Conversation }) {
  const [code, setCode] = useState<string>();
  const [hours, setHours] = useState("168");
  const create = async ({ uses }: Record<string, string>) => {
    const body = { ttl_s: Number(hours) * 3_600, max_uses: Number(uses) || undefined };
    setCode((await http.post("/v1/groups/{id}/invites", { path: { id }, body })).code);
  };
  const revokeAll = () =>
    confirm(t.revokeAll, t.revokeWarning, () =>
      http.delete("/v1/groups/{id}/invites", { path: { id } }),
    );
  return (
    <Dialog title={t.inviteLink}>
      <p class="hint">{t.inviteHint}</p>
      {code ? (
        <Link code={code} />
      ) : (
        <Form action={t.createLink} onSubmit={create}>
          <Select<string> label={t.validFor} options={t.hours} value={hours} onChange={setHours} />
          <Select<string>
            label={t.uses}
            name="uses"
            options={{ 0: t.noLimit, 1: "1", 10: "10", 100: "100" }}
          />
        </Form>
      )}
      {!code && canModerate.value && (
        <button type="button" class="button error" onClick={revokeAll}>
          {t.revokeAll}
        </button>
      )}
    </Dialog>
  );
}

function Link({ code }: { code: string }) {
  // Prefer the connected edge, because the edge that served the page may be down.
  const url = `${state.value.edge ?? location.origin}/${paths.invite(code)}`;
  const revoke = () =>
    toastOnError(http.delete("/v1/invites/{code}", { path: { code } }).then(close));
  return (
    <>
      <Copyable label={t.inviteLink} text={url} />
      <button type="button" class="button error" onClick={revoke}>
        {t.revoke}
      </button>
    </>
  );
}
