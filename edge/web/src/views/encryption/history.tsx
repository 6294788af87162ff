// Moves decrypted history to the user's other devices, directly or through a backup. Opening this
// dialog also publishes the device's keys, so that it can be added to conversations while offline.

import { useState } from "preact/hooks";
import { loadEncryption } from "../../model/encryption.ts";
import { errorText } from "../../model/notices.ts";
import { t } from "../../text/language.ts";
import { useFetch } from "../controls/answer.tsx";
import { Dialog } from "../controls/dialog.tsx";
import { Field, Form } from "../controls/form.tsx";
import "./encryption.css";

export function EncryptionSettings() {
  const { data: encryption, status } = useFetch(async () => {
    const encryption = await loadEncryption();
    await encryption.publishKeys();
    return encryption;
  });
  const [done, setDone] = useState<"transferred" | "copied" | "restored">();
  const [code, setCode] = useState<string>();
  if (!encryption) return <Dialog title={t.e2ee.title}>{status}</Dialog>;
  const transfer = () => encryption.transferHistory().then(() => setDone("transferred"));
  const copy = (text: string) => navigator.clipboard.writeText(text).then(() => setDone("copied"));
  const restore = async ({ code = "" }: Record<string, string>) => {
    await encryption.restoreBackup(code).catch((error) => {
      const { wrongCode } = t.e2ee;
      throw new Error(errorText(error, { not_found: wrongCode, bad_request: wrongCode }));
    });
    setDone("restored");
  };
  return (
    <Dialog title={t.e2ee.title}>
      <p>{t.e2ee.ready}</p>
      <section>
        <h3>{t.e2ee.ownDevices}</h3>
        <Form action={t.e2ee.transfer} onSubmit={transfer}>
          <p class="hint">{t.e2ee.transferHint}</p>
          {done === "transferred" && <p role="alert">{t.e2ee.transferred}</p>}
        </Form>
      </section>
      <section>
        <h3>{t.e2ee.backup}</h3>
        {code ? (
          <div class="stack">
            <p role="alert">{t.e2ee.keepCode}</p>
            <p class="safety-number" dir="ltr">
              {code.split("-").map((group, index) => (
                <span key={index}>{group} </span>
              ))}
            </p>
            <Form action={done === "copied" ? t.copied : t.copy} onSubmit={() => copy(code)} />
          </div>
        ) : (
          <Form action={t.e2ee.backUp} onSubmit={() => encryption.backUp().then(setCode)}>
            <p class="hint">{t.e2ee.backupHint}</p>
          </Form>
        )}
      </section>
      <Form action={t.e2ee.restore} onSubmit={restore}>
        <Field label={t.e2ee.code} name="code" autocapitalize="none" required />
        {done === "restored" && <p role="alert">{t.e2ee.restored}</p>}
      </Form>
    </Dialog>
  );
}
