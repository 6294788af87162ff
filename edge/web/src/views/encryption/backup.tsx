// The recovery code: creating it, using it, and the warnings while the user depends on this browser.

import { signal } from "@preact/signals";
import { useEffect, useState } from "preact/hooks";
import { deviceId, scoped, signOut } from "../../connection/session.ts";
import { loadEncryption } from "../../model/encryption.ts";
import { keys, readKeys } from "../../model/keys.ts";
import { explain } from "../../model/notices.ts";
import { disablePush } from "../../model/push.ts";
import { inBackground } from "../../model/schedule.ts";
import { storedSignal } from "../../storage/local.ts";
import { te } from "../../text/encryption.ts";
import { t } from "../../text/language.ts";
import { useFetch } from "../controls/answer.tsx";
import { Dialog, show } from "../controls/dialog.tsx";
import { Form } from "../controls/form.tsx";
import { Code, CodeField } from "./code.tsx";

/** A sign-out waits this long for the last messages to be backed up. */
const BACKUP_TIMEOUT_MS = 10_000;

export const isReminderDismissed = storedSignal(scoped("no-backup"), false);

const isStorageRefused = signal(false);
let isStorageRequested = false;

/** Asks the browser not to evict the keys, and returns whether it has refused. Firefox prompts. */
export function useStorageRefusal(): boolean {
  useEffect(() => {
    if (isStorageRequested) return;
    isStorageRequested = true;
    void Promise.resolve(navigator.storage?.persist())
      .catch(() => false)
      .then((isGranted) => {
        isStorageRefused.value = !isGranted;
      });
  }, []);
  return isStorageRefused.value;
}

export function BackupReminder() {
  const isRefused = useStorageRefusal();
  const isDue = !keys.value?.hasBackup && !isReminderDismissed.value;
  if (keys.value?.status !== "approved" || !isDue) return null;
  const dismiss = () => {
    isReminderDismissed.value = true;
  };
  const open = () =>
    show(
      <Dialog title={te.recoveryCode}>
        <CreateBackup />
      </Dialog>,
    );
  return (
    <p class="note">
      {te.noBackup} {isRefused && te.storageRefused}
      <span class="chips">
        <button type="button" class="chip accent" onClick={open}>
          {te.backUp}
        </button>
        <button type="button" class="chip" onClick={dismiss}>
          {t.noThanks}
        </button>
      </span>
    </p>
  );
}

export function CreateBackup() {
  const [code, setCode] = useState<string>();
  const [isCopied, setCopied] = useState(false);
  const create = async () => {
    setCode(await (await loadEncryption()).backUp());
    inBackground(readKeys());
  };
  // Both steps use the same form, so that its button keeps the focus.
  return code ? (
    <Form
      action={isCopied ? t.copied : t.copy}
      onSubmit={() => navigator.clipboard.writeText(code).then(() => setCopied(true))}
    >
      <div class="stack" role="alert">
        <p>{te.keepCode}</p>
        <Code code={code} />
      </div>
    </Form>
  ) : (
    <Form action={te.backUp} onSubmit={create}>
      <p class="hint">
        {te.backupHint} {keys.value?.hasBackup && te.replacesCode}
      </p>
    </Form>
  );
}

export function RestoreBackup() {
  const [outcome, setOutcome] = useState<"restored" | "restoredEarlier">();
  const restore = async ({ code = "" }: Record<string, string>) => {
    setOutcome(undefined);
    const texts = {
      not_found: te.wrongRecoveryCode,
      bad_request: te.wrongRecoveryCode,
      backup_incomplete: te.restoredInPart,
    };
    await (await loadEncryption()).restoreBackup(code).catch(explain(texts));
    setOutcome((await readKeys()).status === "approved" ? "restored" : "restoredEarlier");
  };
  return (
    <Form action={te.restore} onSubmit={restore}>
      <CodeField label={te.recoveryCode} />
      {outcome && <p role="alert">{te[outcome]}</p>}
    </Form>
  );
}

export function SignOut() {
  const { data = keys.value } = useFetch(readKeys);
  const isLast =
    data?.status === "approved" &&
    !data.devices.some(({ device, isApproved }) => isApproved && device !== deviceId());
  const leave = async () => {
    const backedUp = loadEncryption().then((encryption) => encryption.syncBackup());
    const timeout = new Promise((resolve) => setTimeout(resolve, BACKUP_TIMEOUT_MS));
    await Promise.all([disablePush(), Promise.race([backedUp.catch(() => {}), timeout])]);
    await signOut();
  };
  return (
    <Dialog title={t.signOut}>
      {isLast && (
        <div class="stack">
          <p class="note alarm" role="alert">
            {te.lastDevice}
          </p>
          <CreateBackup />
        </div>
      )}
      <Form action={t.signOut} onSubmit={leave}>
        <p>{te.signOutWarning}</p>
      </Form>
    </Dialog>
  );
}
