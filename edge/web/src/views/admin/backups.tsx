// The state of the server's scheduled backups, and a failed renewal of its certificate.

import type { BackupsResponse } from "@hearth/client";
import { refreshBackups } from "../../model/roles.ts";
import { ta } from "../../text/admin.ts";
import { t } from "../../text/language.ts";
import { formatDate, formatDuration } from "../../text/time.ts";
import { useFetch } from "../controls/answer.tsx";
import { Icon } from "../controls/icon.tsx";

export function Backups() {
  const { data, status } = useFetch(refreshBackups, (backups) => Boolean(backups?.configured));
  if (!data) return status;
  const { certificate_error, prune_error, on_data_disk, external } = data;
  return (
    <>
      {certificate_error && <Notice text={t.renewalFailed} error={certificate_error} />}
      {external ? <Notice text={ta.externalBackups} /> : <Schedule data={data} />}
      {prune_error && <Notice text={t.pruningFailed} error={prune_error} />}
      {on_data_disk && <Notice text={ta.backupsOnDataDisk} />}
    </>
  );
}

function Notice({ text, error }: { text: string; error?: string }) {
  return (
    <div class="entry">
      <p class={error ? "verdict error" : "verdict"}>
        <Icon name="info" />
        {text}
      </p>
      {error && <samp dir="ltr">{error}</samp>}
    </div>
  );
}

function Schedule({ data }: { data: BackupsResponse }) {
  if (!data.configured)
    return (
      <div class="entry">
        <p class="verdict">
          <Icon name="info" />
          {ta.noBackups}
        </p>
        <p>{ta.noBackupsHint}</p>
        <samp dir="ltr">hearth up --url {location.origin} --backup-to URL</samp>
      </div>
    );
  const { error, interval_s, last_success_ms, last_attempt_ms, next_attempt_ms } = data;
  const progress = last_success_ms ? ta.backupSucceeded : ta.firstBackupPending;
  const facts = [
    [ta.lastBackup, last_success_ms ? formatDate(last_success_ms) : ta.never],
    [ta.lastAttempt, last_attempt_ms ? formatDate(last_attempt_ms) : ta.never],
    [ta.nextAttempt, next_attempt_ms ? formatDate(next_attempt_ms) : ta.protectionStates.pending],
    [ta.interval, formatDuration(interval_s ?? 0)],
  ];
  return (
    <div class="entry">
      <p class={error ? "verdict error" : "verdict"} role="status">
        <Icon name={error || !last_success_ms ? "info" : "check"} />
        {error ? t.backupFailed : progress}
      </p>
      {error && <samp dir="ltr">{error}</samp>}
      {error && <p class="hint">{ta.backupRetries}</p>}
      <dl class="facts">
        {facts.map(([term, value]) => (
          <div key={term}>
            <dt>{term}</dt>
            <dd>{value}</dd>
          </div>
        ))}
      </dl>
    </div>
  );
}
