// The user's profile, privacy settings and devices, this browser's preferences, and sign-out.

import type { DeviceView, MePayload, PatchUserSettings } from "@hearth/client";
import type { Signal } from "@preact/signals";
import { useEffect, useState } from "preact/hooks";
import { deviceId } from "../../connection/leader.ts";
import { http, signOut } from "../../connection/session.ts";
import { hasFeature } from "../../identity/config.ts";
import { usesEncryption } from "../../model/encryption.ts";
import { toastOnError } from "../../model/notices.ts";
import {
  availability,
  blocked,
  nameOf,
  ownProfile,
  setBlocked,
  update,
} from "../../model/people.ts";
import {
  allowNotifications,
  canNotify,
  disablePush,
  systemNotifications,
} from "../../model/push.ts";
import { inBackground } from "../../model/schedule.ts";
import { storedSignal } from "../../storage/local.ts";
import { LANGUAGES, language, t } from "../../text/language.ts";
import { formatShort } from "../../text/time.ts";
import { useFetch } from "../controls/answer.tsx";
import { Avatar } from "../controls/avatar.tsx";
import { close, confirm, Dialog, show } from "../controls/dialog.tsx";
import { Field, Form, Select, Switch } from "../controls/form.tsx";
import { Icon } from "../controls/icon.tsx";
import {
  AvatarEditor,
  EncryptionSettings,
  showDataProtection,
  showHooks,
  showOwnData,
  showReports,
} from "./lazy.tsx";

const theme = storedSignal<keyof typeof t.themes>("theme", "system");
theme.subscribe((name) => document.documentElement.setAttribute("data-theme", name));

export function Settings() {
  const { offline: _, ...choices } = t.presence;
  const profile = ownProfile.value;
  return (
    <Dialog title={t.settings}>
      {profile && hasFeature("media") && (
        <div class="portrait">
          <Avatar user={profile.user_id} />
          <AvatarEditor current={profile.avatar_media_id} save={update} />
        </div>
      )}
      {profile && (
        <Form action={t.saveProfile} onSubmit={(values) => update(values).then(close)}>
          <Field label={t.displayName} name="display_name" initial={profile.display_name} />
          <Field label={t.statusText} name="status_text" initial={profile.status_text} />
        </Form>
      )}
      <section>
        <h3>{t.thisDevice}</h3>
        <Select label={t.showMeAs} options={choices} {...bindSignal(availability)} />
        <Select label={t.theme} options={t.themes} {...bindSignal(theme)} />
        <LanguageSelect />
        {canNotify && (
          <Switch
            label={t.systemNotifications}
            on={systemNotifications.value ?? false}
            onChange={(on) => toastOnError(allowNotifications(on))}
          />
        )}
        <button type="button" class="setting" onClick={() => show(<EncryptionSettings />)}>
          {t.e2ee.title}
          <Icon name="lock" />
        </button>
      </section>
      {profile && <Privacy profile={profile} />}
      <Devices />
      {hasFeature("compliance") && (
        <section>
          <h3>{t.myData}</h3>
          <button type="button" class="setting" onClick={() => showOwnData("DownloadData")}>
            {t.downloadData}
          </button>
          <button type="button" class="setting" onClick={() => showOwnData("DeleteAccount")}>
            {t.deleteAccount}
          </button>
        </section>
      )}
      <Administration />
      <button
        type="button"
        class="button error"
        onClick={() =>
          confirm(t.signOut, usesEncryption() ? t.e2ee.signOutWarning : t.signOutWarning, () =>
            disablePush().then(signOut),
          )
        }
      >
        {t.signOut}
      </button>
    </Dialog>
  );
}

export function LanguageSelect() {
  return <Select label={t.language} options={LANGUAGES} {...bindSignal(language)} />;
}

function Privacy({ profile: { settings } }: { profile: MePayload }) {
  const set = (settings: PatchUserSettings) => toastOnError(update({ settings }));
  return (
    <section>
      <h3>{t.privacy}</h3>
      <Switch
        label={t.readReceipts}
        on={settings.read_receipts}
        onChange={(read_receipts) => set({ read_receipts })}
      />
      <Select
        label={t.showPresence}
        options={t.presenceAudiences}
        value={settings.show_presence}
        onChange={(show_presence) => set({ show_presence })}
      />
      <Switch
        label={t.showLastSeen}
        on={settings.show_last_seen}
        onChange={(show_last_seen) => set({ show_last_seen })}
      />
      {hasFeature("push") && (
        <Select
          label={t.pushPreview}
          options={t.pushPreviews}
          value={settings.push_preview}
          onChange={(push_preview) => set({ push_preview })}
        />
      )}
      {hasFeature("push") && (
        <Switch
          label={t.emailDigest}
          on={settings.email_digest}
          onChange={(email_digest) => set({ email_digest })}
        />
      )}
      {settings.email_digest && <p class="hint">{t.emailDigestHint}</p>}
      {blocked.value.map((user) => (
        <div key={user} class="setting">
          <bdi class="clip">{nameOf(user)}</bdi>
          <button type="button" class="chip" onClick={() => toastOnError(setBlocked(user, false))}>
            {t.unblock}
          </button>
        </div>
      ))}
    </section>
  );
}

/**
 * Probes the admin routes to decide what to show, because only the edge maps the provider's claims
 * to roles.
 */
function Administration() {
  const reports = useFetch(
    async () =>
      hasFeature("moderation") && http.get("/v1/moderation/reports", { query: { limit: 1 } }),
  );
  const bots = useFetch(async () => hasFeature("hooks") && http.get("/v1/bots"));
  const erasures = useFetch(async () => hasFeature("compliance") && http.get("/v1/erasures"));
  if (!reports.data && !bots.data && !erasures.data) return null;
  return (
    <section>
      <h3>{t.forEveryone}</h3>
      {reports.data && (
        <button type="button" class="setting" onClick={showReports}>
          {t.reports}
          <Icon name="flag" />
        </button>
      )}
      {erasures.data && (
        <button type="button" class="setting" onClick={showDataProtection}>
          {t.dataProtection}
          <Icon name="settings" />
        </button>
      )}
      {bots.data && (
        <button type="button" class="setting" onClick={() => showHooks()}>
          {t.botsAndHooks}
          <Icon name="link" />
        </button>
      )}
    </section>
  );
}

function Devices() {
  const [devices, setDevices] = useState<DeviceView[]>([]);
  useEffect(
    () => inBackground(http.get("/v1/devices").then((response) => setDevices(response.devices))),
    [],
  );
  const disconnect = async (device_id: string) => {
    await http.delete("/v1/devices/{device_id}", { path: { device_id } });
    setDevices((all) => all.filter((device) => device.device_id !== device_id));
  };
  const others = devices.filter(({ device_id }) => device_id !== deviceId());
  if (others.length === 0) return null;
  return (
    <section>
      <h3>{t.otherDevices}</h3>
      {others.map(({ device_id, last_seen_ms }) => (
        <div key={device_id} class="setting">
          <span class="lines">
            <bdi class="clip">{device_id}</bdi>
            <span class="hint">{t.lastSeen(formatShort(last_seen_ms))}</span>
          </span>
          <button type="button" class="chip" onClick={() => toastOnError(disconnect(device_id))}>
            {t.disconnect}
          </button>
        </div>
      ))}
    </section>
  );
}

function bindSignal<T>(setting: Signal<T>) {
  const onChange = (value: T) => {
    setting.value = value;
  };
  return { value: setting.value, onChange };
}
