// The moderators' lists: reports with their evidence, and suspended users.

import type { AttachmentPayload, MessageCopy, ReportView, ResolveReport } from "@hearth/client";
import { useRef, useState } from "preact/hooks";
import { http, me } from "../../connection/session.ts";
import { kindOf, readImage, readThumbnail } from "../../model/media.ts";
import { withNames } from "../../model/mentions.ts";
import { toastOnError } from "../../model/notices.ts";
import { APP, ERASED, nameOf } from "../../model/people.ts";
import { refreshReports } from "../../model/roles.ts";
import { ta } from "../../text/admin.ts";
import { isolate, t } from "../../text/language.ts";
import { formatShort } from "../../text/time.ts";
import { useFetch } from "../controls/answer.tsx";
import { Avatar } from "../controls/avatar.tsx";
import { Field, Form, Select } from "../controls/form.tsx";
import { More } from "../controls/more.tsx";
import { Attachments, useImage } from "../message/attachments.tsx";
import { Empty, Row } from "./lists.tsx";
import { readSuspensions } from "./names.ts";
import "../dialogs/file-lists.css";

const LISTS = ["open", "resolved", "suspended"] as const;

export function Reports() {
  const [list, setList] = useState<(typeof LISTS)[number]>("open");
  return (
    <>
      <div class="segments">
        {LISTS.map((name) => (
          <button
            key={name}
            type="button"
            aria-pressed={name === list}
            onClick={() => setList(name)}
          >
            {ta.reportLists[name]}
          </button>
        ))}
      </div>
      {list === "suspended" ? <Suspended /> : <Page key={list} state={list} />}
    </>
  );
}

/** One page of reports, with a button that loads the next. */
function Page(query: { state: ReportView["state"]; cursor?: string }) {
  const { data, status } = useFetch(() => http.get("/v1/moderation/reports", { query }));
  if (!data) return status;
  const { reports, next } = data;
  return (
    <>
      {reports.map((report) => (
        <Entry key={report.report_id} initial={report} />
      ))}
      {!next && reports.length === 0 && <Empty />}
      {next && (
        <More>
          <Page state={query.state} cursor={next} />
        </More>
      )}
    </>
  );
}

/** One report. It stays in the list after it is resolved, because a second action may follow. */
function Entry({ initial }: { initial: ReportView }) {
  const [report, setReport] = useState(initial);
  const { report_id: id, reason, reporter, note, message, context = [], actions } = report;
  const ref = useRef<HTMLElement>(null);
  const resolve = async (body: ResolveReport) => {
    setReport(await http.post("/v1/moderation/reports/{id}", { path: { id }, body }));
    refreshReports();
    ref.current?.focus();
  };
  return (
    <section ref={ref} class="entry" tabIndex={-1}>
      <h3>
        <bdi>{new Map(Object.entries(t.reasons)).get(reason) ?? reason}</bdi> ·{" "}
        {reporter ? ta.reportedBy(isolate(nameOf(reporter))) : t.automatic} ·{" "}
        {formatShort(report.ts_ms)}
      </h3>
      {note && <p dir="auto">{note}</p>}
      {context.length > 0 && (
        <details class="hint">
          <summary>{ta.earlierMessages}</summary>
          {context.map((copy) => (
            <Evidence key={copy.seq} {...copy} />
          ))}
        </details>
      )}
      <blockquote>
        <Evidence sender={report.sender} body={t.deleted} {...message} />
        {report.state === "open" &&
          message?.attachments?.map((file) => <ReportedFile key={file.media_id} file={file} />)}
      </blockquote>
      {actions.map(({ action, by, ts_ms }) => (
        <p key={`${action} ${ts_ms}`} class="hint">
          {ta.decided[action]} · <bdi>{nameOf(by)}</bdi> · {formatShort(ts_ms)}
        </p>
      ))}
      <Decision key={actions.length} report={report} resolve={resolve} />
    </section>
  );
}

/** Shows a message as plain text, so that a reported link cannot be clicked. */
function Evidence({
  sender,
  body,
  username,
  media_ids = [],
}: Pick<MessageCopy, "sender" | "body" | "username" | "media_ids">) {
  return (
    <p>
      <strong>
        <bdi title={sender}>{username ?? nameOf(sender)}</bdi>
      </strong>{" "}
      <bdi>{withNames(body)}</bdi>{" "}
      {media_ids.length > 0 && <span class="tag">{t.files(media_ids.length)}</span>}
    </p>
  );
}

/** A picture expands in place, because the viewer would replace the list of reports. */
function ReportedFile({ file }: { file: AttachmentPayload }) {
  const [isExpanded, setExpanded] = useState(false);
  if (kindOf(file) !== "picture") return <Attachments files={[file]} />;
  return (
    <button
      type="button"
      class="reported-picture"
      aria-expanded={isExpanded}
      onClick={() => setExpanded(!isExpanded)}
    >
      <Picture key={isExpanded} file={file} read={isExpanded ? readImage : readThumbnail} />
      <bdi class="hint">{file.name}</bdi>
    </button>
  );
}

function Picture({ file, read }: { file: AttachmentPayload; read: typeof readThumbnail }) {
  const { url, failed } = useImage(file, read);
  return url ? <img src={url} alt="" /> : <span>{failed ? t.retry : t.loading}</span>;
}

/** Each action requires a confirming second press, because few can be undone. */
function Decision({
  report,
  resolve,
}: {
  report: ReportView;
  resolve(body: ResolveReport): Promise<void>;
}) {
  const [action, setAction] = useState<ResolveReport["action"]>();
  const outcome = report.verdict === "hold" && !report.field ? "release" : "delete_message";
  const lacksEvidence = !report.message && (outcome === "release" || report.field);
  const isImpossible = lacksEvidence || (outcome === "release" && report.erased);
  const maySuspend = ![me, APP, ERASED].includes(report.sender) && report.erased !== "sender";
  const available = (["dismiss", outcome, "suspend_user"] as const).filter((name) =>
    name === "dismiss"
      ? report.state === "open"
      : !report.actions.some((done) => done.action === name) &&
        (name === outcome ? !isImpossible : maySuspend),
  );
  return (
    <>
      <div class="chips">
        {available.map((name) => (
          <button
            key={name}
            type="button"
            class="chip"
            aria-pressed={name === action}
            onClick={() => setAction(name === action ? undefined : name)}
          >
            {ta.decide[name]}
          </button>
        ))}
      </div>
      {action && (
        <Form
          action={t.confirm}
          onSubmit={({ reason, hours }) =>
            resolve({ action, reason, duration_s: Number(hours) * 3_600 || undefined })
          }
        >
          {action === "suspend_user" && <SuspensionFields />}
        </Form>
      )}
    </>
  );
}

function Suspended() {
  const { data, status, reload } = useFetch(readSuspensions);
  const reinstate = (user: string) =>
    toastOnError(http.delete("/v1/moderation/suspensions/{user}", { path: { user } }).then(reload));
  if (!data) return status;
  if (data.suspensions.length === 0) return <Empty />;
  return (
    <ul class="records">
      {data.suspensions.map(({ user_id, reason, until_ms }) => (
        <Row
          key={user_id}
          picture={<Avatar user={user_id} />}
          title={nameOf(user_id)}
          facts={[isolate(reason), until_ms ? t.until(formatShort(until_ms)) : t.noLimit]}
        >
          <button type="button" class="chip" onClick={() => reinstate(user_id)}>
            {ta.reinstate}
          </button>
        </Row>
      ))}
    </ul>
  );
}

export function SuspensionFields() {
  return (
    <>
      <Field label={ta.reasonShown} name="reason" required />
      <Select<string> label={t.validFor} name="hours" options={{ ...t.hours, none: t.noLimit }} />
    </>
  );
}
