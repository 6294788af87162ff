// The notification settings. The level belongs to the account, and the rest to this browser.

import { isEmbedded } from "../../embed/host.ts";
import { chime, quietHours, sound } from "../../model/alerts.ts";
import { chat } from "../../model/chat.ts";
import { toastOnError } from "../../model/notices.ts";
import { update } from "../../model/people.ts";
import { allowNotifications, canNotify, systemNotifications } from "../../model/push.ts";
import { t } from "../../text/language.ts";
import { Select, Switch } from "../controls/form.tsx";

const NIGHT = { from: "22:00", to: "07:00" };

export function NotificationSettings() {
  return (
    <section>
      <h3>{t.notifications}</h3>
      {chat.people.me.value && (
        <Select
          label={t.notifyByDefault}
          options={t.notify}
          value={chat.people.me.value.settings.notify}
          onChange={(notify) => toastOnError(update({ settings: { notify } }))}
        />
      )}
      {!isEmbedded && <BrowserAlerts />}
    </section>
  );
}

function BrowserAlerts() {
  const setSound = (on: boolean) => {
    sound.value = on;
    chime("urgent");
  };
  const setQuiet = (on: boolean) => {
    quietHours.value = on ? NIGHT : undefined;
  };
  return (
    <>
      {canNotify && (
        <Switch
          label={t.systemNotifications}
          on={systemNotifications.value ?? false}
          onChange={(on) => toastOnError(allowNotifications(on))}
        />
      )}
      <Switch label={t.playSound} on={sound.value} onChange={setSound} />
      <Switch label={t.quietHours} on={Boolean(quietHours.value)} onChange={setQuiet} />
      {quietHours.value && (
        <div class="setting">
          <QuietTime end="from" />
          <QuietTime end="to" />
        </div>
      )}
      {quietHours.value && quietHours.value.from === quietHours.value.to && (
        <p class="hint error" role="alert">
          {t.quietTimesEqual}
        </p>
      )}
    </>
  );
}

function QuietTime({ end }: { end: "from" | "to" }) {
  const hours = quietHours.value ?? NIGHT;
  return (
    <label class="field lines">
      {t.quietTimes[end]}
      <input
        type="time"
        required
        value={hours[end]}
        onChange={({ currentTarget: { value } }) => {
          if (value) quietHours.value = { ...hours, [end]: value };
        }}
      />
    </label>
  );
}
