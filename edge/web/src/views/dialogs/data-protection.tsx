// Tenant administration: erasures, takeouts, retention, legal holds and the audit log. The server
// checks the roles, so a section shows an error to a user who lacks its role.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { http } from "../../connection/session.ts";
import { toastOnError } from "../../model/notices.ts";
import { t } from "../../text/language.ts";
import { formatDate } from "../../text/time.ts";
import { useFetch } from "../controls/answer.tsx";
import { confirm, Dialog } from "../controls/dialog.tsx";
import { Field, Form, Select, Switch } from "../controls/form.tsx";
import { More } from "../controls/more.tsx";
import { Confirmation, Takeout } from "./own-data.tsx";

const DAY_S = 86_400;
const AUDIT_PAGE = 100;
const KINDS = ["direct", "group", "channel"] as const;
const SECTIONS = {
  erasures: Erasures,
  takeouts: Takeouts,
  retention: Retention,
  holds: Holds,
  audit: () => <AuditPage after={0} />,
};

export function DataProtection() {
  const [section, setSection] = useState<keyof typeof SECTIONS>("erasures");
  const Section = SECTIONS[section];
  return (
    <Dialog title={t.dataProtection} wide>
      <div class="chips">
        {(Object.keys(SECTIONS) as (typeof section)[]).map((name) => (
          <button
            key={name}
            type="button"
            class="chip"
            aria-pressed={name === section}
            onClick={() => setSection(name)}
          >
            {t.protectionSections[name]}
          </button>
        ))}
      </div>
      <Section />
    </Dialog>
  );
}

/** Warns that a request named ids of which the tenant has no trace. */
function UnknownUsers({ ids }: { ids?: string[] | null }) {
  return ids?.length ? <p role="alert">{t.unknownUsers(ids.join(", "))}</p> : null;
}

function Erasures() {
  const [unknown, setUnknown] = useState<string[] | null>();
  const [requests, setRequests] = useState(0);
  const erase = async ({ target = "", id = "" }: Record<string, string>) => {
    const erasure = await http.post("/v1/erasures", { body: { [target]: id.trim() } });
    setUnknown(erasure.unknown_user_ids);
    setRequests(requests + 1);
  };
  return (
    <div key={requests} class="stack">
      <Form action={t.erase} onSubmit={erase}>
        <Select<string> label={t.eraseWhat} name="target" options={t.erasureTargets} />
        <Field label={t.targetId} name="id" autocapitalize="none" required />
        <Confirmation />
      </Form>
      <UnknownUsers ids={unknown} />
      <ErasurePage />
    </div>
  );
}

function ErasurePage(query: { cursor?: string }) {
  const { data, status, reload } = useFetch(
    () => http.get("/v1/erasures", { query }),
    ({ erasures }) => erasures.some(({ state }) => state === "pending"),
  );
  if (!data) return status;
  const isInGrace = ({ state, requested_ms, effective_ms }: (typeof data.erasures)[number]) =>
    state === "pending" && effective_ms > Math.max(requested_ms, Date.now());
  const cancel = (id: string) =>
    toastOnError(http.delete("/v1/erasures/{id}", { path: { id } }).then(reload));
  return (
    <>
      {data.erasures.map((erasure) => (
        <Row
          key={erasure.erasure_id}
          title={erasure.subject ?? erasure.conversation_id}
          facts={[
            t.protectionStates[erasure.state],
            formatDate(erasure.requested_ms),
            isInGrace(erasure) && t.effectiveFrom(formatDate(erasure.effective_ms)),
            erasure.waiting_for.length > 0 && t.waitingFor(erasure.waiting_for.join(", ")),
          ]}
        >
          {isInGrace(erasure) && (
            <button type="button" class="chip" onClick={() => cancel(erasure.erasure_id)}>
              {t.cancel}
            </button>
          )}
          {erasure.state === "purged" && (
            <a
              class="chip"
              download={`${erasure.erasure_id}.json`}
              href={`data:application/json,${encodeURIComponent(JSON.stringify(erasure))}`}
            >
              {t.evidence}
            </a>
          )}
        </Row>
      ))}
      {data.next && (
        <More>
          <ErasurePage cursor={data.next} />
        </More>
      )}
    </>
  );
}

function Takeouts() {
  const [takeout, setTakeout] = useState<{
    takeout_id: string;
    unknown_user_ids?: string[] | null;
  }>();
  const request = async ({ user_id = "" }: Record<string, string>) =>
    setTakeout(await http.post("/v1/takeouts", { body: { user_id: user_id.trim() } }));
  return (
    <>
      <Form action={t.createArchive} onSubmit={request}>
        <Field label={t.userId} name="user_id" autocapitalize="none" required />
      </Form>
      <UnknownUsers ids={takeout?.unknown_user_ids} />
      {takeout && <Takeout key={takeout.takeout_id} id={takeout.takeout_id} />}
    </>
  );
}

/** Edits the periods of the tenant and of each kind. Those of single conversations are kept. */
function Retention() {
  const { data, status, reload } = useFetch(() => http.get("/v1/retention"));
  if (!data) return status;
  const save = async (days: Record<string, string>) => {
    const seconds = (name: string) => (days[name] ? Math.round(Number(days[name]) * DAY_S) : null);
    // An empty field inherits the tenant's period, unless the kind was exempt before.
    const isSet = (kind: (typeof KINDS)[number]) => days[kind] || data.kinds?.[kind] === null;
    const kinds = Object.fromEntries(KINDS.filter(isSet).map((kind) => [kind, seconds(kind)]));
    const body = { keep_s: seconds("all"), kinds, conversations: data.conversations };
    await http.put("/v1/retention", { body }).then(reload);
  };
  const periods: Record<string, number | null> = { all: data.keep_s, ...data.kinds };
  return (
    <Form action={t.saveRetention} onSubmit={save}>
      <p class="hint">{t.retentionHint}</p>
      {(["all", ...KINDS] as const).map((name) => (
        <Field
          key={name}
          label={t.retentionScopes[name]}
          name={name}
          pattern="[0-9]+([.][0-9]+)?"
          initial={periods[name] ? String(periods[name] / DAY_S) : ""}
        />
      ))}
      <p role="status">{data.effective_ms > 0 && t.effectiveFrom(formatDate(data.effective_ms))}</p>
    </Form>
  );
}

function Holds() {
  const { data, status, reload } = useFetch(
    () => http.get("/v1/legal-holds"),
    ({ legal_holds }) => legal_holds.some(({ state }) => state === "placing"),
  );
  const [unknown, setUnknown] = useState<string[] | null>();
  const [confidential, setConfidential] = useState(false);
  const [takeout, setTakeout] = useState<string>();
  if (!data) return status;
  const place = async ({ name = "", users = "", conversations = "" }: Record<string, string>) => {
    const split = (ids: string) => ids.split(",").flatMap((id) => id.trim() || []);
    const body = {
      name,
      confidential,
      user_ids: split(users),
      conversation_ids: split(conversations),
    };
    setUnknown((await http.post("/v1/legal-holds", { body })).unknown_user_ids);
    return reload();
  };
  const archive = async (legal_hold_id: string) =>
    setTakeout((await http.post("/v1/takeouts", { body: { legal_hold_id } })).takeout_id);
  const release = (id: string) =>
    confirm(t.releaseHold, t.releaseWarning, () =>
      http.delete("/v1/legal-holds/{id}", { path: { id } }),
    );
  return (
    <>
      <Form key={data.legal_holds.length} action={t.placeHold} onSubmit={place}>
        <Field label={t.holdName} name="name" required />
        <Field label={t.holdUsers} name="users" autocapitalize="none" />
        <Field label={t.holdConversations} name="conversations" autocapitalize="none" />
        <Switch label={t.confidential} on={confidential} onChange={setConfidential} />
      </Form>
      <UnknownUsers ids={unknown} />
      {data.legal_holds.map(({ legal_hold_id: id, name, state }) => (
        <Row key={id} title={name} facts={[t.protectionStates[state]]}>
          <button type="button" class="chip" onClick={() => toastOnError(archive(id))}>
            {t.createArchive}
          </button>
          <button type="button" class="chip" onClick={() => release(id)}>
            {t.releaseHold}
          </button>
        </Row>
      ))}
      {takeout && <Takeout key={takeout} id={takeout} />}
    </>
  );
}

function AuditPage({ after }: { after: number }) {
  const query = { after, limit: AUDIT_PAGE };
  const { data, status } = useFetch(() => http.get("/v1/audit", { query }));
  if (!data) return status;
  if (data.entries.length === 0) return <p class="hint">{t.nothingHere}</p>;
  return (
    <>
      {data.entries.map(({ n, line }) => {
        const { action, ts_ms, by, detail } = JSON.parse(line);
        return (
          <Row
            key={n}
            title={`${n}. ${action}`}
            facts={[formatDate(ts_ms), by, JSON.stringify(detail)]}
          />
        );
      })}
      {data.entries.length === AUDIT_PAGE && (
        <More>
          <AuditPage after={after + AUDIT_PAGE} />
        </More>
      )}
    </>
  );
}

function Row(props: { title?: string | null; facts: unknown[]; children?: ComponentChildren }) {
  return (
    <section class="entry">
      <h3>
        <bdi>{props.title}</bdi>
      </h3>
      <p class="hint">{props.facts.filter(Boolean).join(" · ")}</p>
      {props.children && <div class="chips">{props.children}</div>}
    </section>
  );
}
