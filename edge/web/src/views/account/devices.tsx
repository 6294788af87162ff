// The user's devices. Removing one ends its login, unless an identity provider keeps that.

import { useState } from "preact/hooks";
import { account, deviceId, http } from "../../connection/session.ts";
import { parseDeviceId } from "../../identity/device.ts";
import { toastOnError } from "../../model/notices.ts";
import { isolate, t } from "../../text/language.ts";
import { formatDate } from "../../text/time.ts";
import { useFetch } from "../controls/answer.tsx";
import { Form } from "../controls/form.tsx";

export function Devices() {
  const { data, status, reload } = useFetch(() => http.get("/v1/devices"));
  const [chosen, setChosen] = useState<string>();
  const others = (data?.devices ?? [])
    .filter(({ device_id }) => device_id !== deviceId())
    .sort((a, b) => b.last_seen_ms - a.last_seen_ms);
  const remove = (device_id: string) =>
    http.delete("/v1/devices/{device_id}", { path: { device_id } }).then(reload);
  const action = account.username ? t.signOut : t.disconnect;
  const choose = (id: string) =>
    account.username ? setChosen(id === chosen ? undefined : id) : toastOnError(remove(id));
  return (
    <section aria-label={t.e2ee.ownDevices}>
      <h3>{t.e2ee.ownDevices}</h3>
      <div class="setting">
        <bdi class="clip" title={deviceId()}>
          {deviceName(deviceId())}
        </bdi>
        <span class="hint">{t.account.currentDevice}</span>
      </div>
      {status}
      {others.map(({ device_id: id, last_seen_ms }) => (
        <div key={id}>
          <div class="setting">
            <span class="lines">
              <span class="clip" title={id}>
                <bdi>{deviceName(id)}</bdi>
              </span>
              <span class="hint">{t.lastSeen(formatDate(last_seen_ms))}</span>
            </span>
            <button
              type="button"
              class="chip"
              aria-label={`${action}: ${deviceName(id)}`}
              aria-expanded={account.username ? id === chosen : undefined}
              onClick={() => choose(id)}
            >
              {action}
            </button>
          </div>
          {id === chosen && (
            <Form action={t.confirm} onSubmit={() => remove(id)}>
              <p class="hint">{t.account.removeWarning(isolate(deviceName(id)))}</p>
            </Form>
          )}
        </div>
      ))}
    </section>
  );
}

export function deviceName(id: string): string {
  const parts = parseDeviceId(id);
  return parts ? t.account.deviceName(parts.browser, parts.system) : id;
}
