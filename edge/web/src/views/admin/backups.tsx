// The state of the backup and its drills, and a failed renewal of the server's certificate.

import type { BackupsResponse } from "@hearth/client";
import { refreshBackups } from "../../model/roles.ts";
import { ta } from "../../text/admin.ts";
import { t } from "../../text/language.ts";
import { formatDate } from "../../text/time.ts";
import { useFetch } from "../controls/answer.tsx";
import { Icon } from "../controls/icon.tsx";

export function Backups() {
  const { data, status } = useFetch(refreshBackups, (backups) => Boolean(backups?.configured));
  if (!data) return status;
  const { certificate_error, drill_error, prune_error, on_data_disk } = data;
  return (
    <>
      {certificate_error && <Notice text={t.renewalFailed} error={certificate_error} />}
      <Progress data={data} />
      {drill_error && <Notice text={t.drillFailed} error={drill_error} />}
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

function Progress({ data }: { data: BackupsResponse }) {
  if (!data.configured)
    return (
      <div class="entry">
        <p class="verdict">
          <Icon name="info" />
          {ta.noBackups}
        </p>
        <p>{ta.noBackupsHint}</p>
      </div>
    );
  const { error, last_success_ms, last_drill_ms } = data;
  const progress = last_success_ms ? ta.backupSucceeded : ta.firstBackupPending;
  const facts = [
    [ta.lastBackup, last_success_ms ? formatDate(last_success_ms) : ta.never],
    [ta.lastDrill, last_drill_ms ? formatDate(last_drill_ms) : ta.never],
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
