// The user's own requests under Articles 15, 17 and 20 of the GDPR.

import { useEffect } from "preact/hooks";
import { account, http, me } from "../../connection/session.ts";
import { signInNotice } from "../../identity/account.ts";
import { signOutErased } from "../../model/deletion.ts";
import { explain } from "../../model/notices.ts";
import { limits } from "../../model/rights.ts";
import { ifAllowed, isAdmin } from "../../model/roles.ts";
import { t } from "../../text/language.ts";
import { formatDate } from "../../text/time.ts";
import { readAccounts } from "../admin/names.ts";
import { useFetch } from "../controls/answer.tsx";
import { Dialog } from "../controls/dialog.tsx";
import { Field, Form } from "../controls/form.tsx";

const DAY_MS = 86_400_000;
/** A download URL is valid for five minutes. */
const URL_RENEWAL_MS = 240_000;

export function DownloadData() {
  const { data, status, reload } = useFetch(async () => ({
    latest: await ifAllowed(http.get("/v1/takeouts/{id}", { path: { id: "latest" } })),
  }));
  const latest = data?.latest;
  const request = () =>
    http
      .post("/v1/takeouts", { body: {} })
      .then(reload, explain({ rate_limited: t.oneTakeoutPerDay }));
  return (
    <Dialog title={t.downloadData}>
      <p>{t.downloadDataHint}</p>
      {status}
      {latest && <Takeout key={latest.takeout_id} id={latest.takeout_id} />}
      {latest && Date.now() < latest.requested_ms + DAY_MS ? (
        <p class="hint">{t.oneTakeoutPerDay}</p>
      ) : (
        data && <Form action={t.createArchive} onSubmit={request} />
      )}
    </Dialog>
  );
}

/** Waits for a takeout and links to it. */
export function Takeout({ id }: { id: string }) {
  const { data, status, reload } = useFetch(
    () => http.get("/v1/takeouts/{id}", { path: { id } }),
    ({ url }) => !url,
  );
  useEffect(() => {
    const timer = setInterval(reload, URL_RENEWAL_MS);
    return () => clearInterval(timer);
  }, []);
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
      {data.kept_until_ms && <span class="hint"> {t.until(formatDate(data.kept_until_ms))}</span>}
    </p>
  );
}

/** Returns when an erasure that is requested now takes effect, unless it does so at once. */
export function erasureDueMs(): number | undefined {
  const graceS = limits.value?.erasure_grace_s;
  return graceS ? Date.now() + graceS * 1_000 : undefined;
}

export function DeleteAccount() {
  const { data, status } = useFetch(async () => ({ isNeeded: await isLastAdmin() }));
  const dueMs = erasureDueMs();
  const erase = async () => {
    // The session can end before the response arrives, which leaves the page.
    signInNotice.value = erasureDueMs() ?? "erased";
    await http.delete("/v1/users/me").catch((error) => {
      signInNotice.value = undefined;
      return explain({ forbidden: t.askAdminToErase })(error);
    });
    await signOutErased();
  };
  return (
    <Dialog title={t.deleteAccount}>
      {status}
      {data?.isNeeded && <p>{t.lastAdmin}</p>}
      {data && !data.isNeeded && (
        <Form action={t.deleteAccount} onSubmit={erase}>
          <p>{dueMs ? t.deleteLaterWarning(formatDate(dueMs)) : t.deleteAccountWarning}</p>
          <Confirmation />
        </Form>
      )}
    </Dialog>
  );
}

async function isLastAdmin(): Promise<boolean> {
  if (!account.username || !isAdmin.value) return false;
  const { items, next } = await readAccounts();
  const admins = items.filter(
    ({ roles, deactivated }) => roles.includes("tenant_admin") && !deactivated,
  );
  return !next && admins.length === 1 && admins[0]?.user_id === me;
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
