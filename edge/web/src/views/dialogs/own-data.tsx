// The user's own requests under Articles 15, 17 and 20 of the GDPR.

import { useState } from "preact/hooks";
import { http, scoped } from "../../connection/session.ts";
import { signOutErased } from "../../model/deletion.ts";
import { explain } from "../../model/notices.ts";
import { readStored, writeStored } from "../../storage/local.ts";
import { t } from "../../text/language.ts";
import { formatDate } from "../../text/time.ts";
import { useFetch } from "../controls/answer.tsx";
import { Dialog } from "../controls/dialog.tsx";
import { Field, Form } from "../controls/form.tsx";

/** The id of the last takeout is stored, because a user may request only one a day. */
export function DownloadData() {
  const [id, setId] = useState(readStored<string>(scoped("takeout")));
  const request = async () => {
    const created = http.post("/v1/takeouts", { body: {} });
    const { takeout_id } = await created.catch(explain({ rate_limited: t.oneTakeoutPerDay }));
    writeStored(scoped("takeout"), takeout_id);
    setId(takeout_id);
  };
  return (
    <Dialog title={t.downloadData}>
      <Form action={t.createArchive} onSubmit={request}>
        <p>{t.downloadDataHint}</p>
      </Form>
      {id && <Takeout key={id} id={id} />}
    </Dialog>
  );
}

/** Waits for a takeout and links to it. */
export function Takeout({ id }: { id: string }) {
  const { data, status } = useFetch(
    () =>
      http.get("/v1/takeouts/{id}", { path: { id } }).catch(explain({ not_found: t.archiveGone })),
    ({ url }) => !url,
  );
  if (!data) return status;
  return (
    <p role="status">
      {data.url ? (
        <a class="button" href={data.url} download>
          {t.downloadArchive}
        </a>
      ) : (
        t.creatingArchive
      )}
      {data.expires_at_ms && <span class="hint"> {t.until(formatDate(data.expires_at_ms))}</span>}
    </p>
  );
}

export function DeleteAccount() {
  const erase = async () => {
    await http.delete("/v1/users/me").catch(explain({ forbidden: t.askAdminToErase }));
    await signOutErased();
  };
  return (
    <Dialog title={t.deleteAccount}>
      <Form action={t.deleteAccount} onSubmit={erase}>
        <p>{t.deleteAccountWarning}</p>
        <Confirmation />
      </Form>
    </Dialog>
  );
}

/** Blocks its form until the user has typed a word, because an erasure cannot be undone. */
export function Confirmation() {
  return (
    <Field
      label={t.typeToConfirm(t.confirmWord)}
      name="confirmation"
      pattern={t.confirmWord}
      autocapitalize="none"
      required
    />
  );
}
