// Edits the retention periods of the tenant, of each kind of conversation and of single groups.

import type { RetentionPolicy } from "@hearth/client";
import { useState } from "preact/hooks";
import { http } from "../../connection/session.ts";
import { ta } from "../../text/admin.ts";
import { formatDate, formatDuration } from "../../text/time.ts";
import { useFetch } from "../controls/answer.tsx";
import { confirm } from "../controls/dialog.tsx";
import { Form, Select } from "../controls/form.tsx";
import { GroupPicker } from "./group-picker.tsx";
import { groupName } from "./names.ts";

const DAY_S = 86_400;
const SUGGESTED_DAYS = 365;
const KINDS = ["direct", "group", "channel"] as const;

/** In seconds. `null` is forever, and `undefined` inherits the more general period. */
type Period = number | null | undefined;

export function Retention() {
  const { data, status, reload } = useFetch(() => http.get("/v1/retention"));
  const [added, setAdded] = useState<string[]>([]);
  if (!data) return status;
  const groups = [...new Set([...Object.keys(data.conversations ?? {}), ...added])];
  const submit = async (values: Record<string, string>) => {
    const periods = (names: readonly string[]) =>
      Object.fromEntries(
        names
          .filter((name) => values[name] !== "inherit")
          .map((name) => [
            name,
            values[name] === "days" ? Math.round(Number(values[`${name}-days`]) * DAY_S) : null,
          ]),
      );
    const body = {
      keep_s: periods(["all"]).all,
      kinds: periods(KINDS),
      conversations: periods(groups),
    };
    const save = () => http.put("/v1/retention", { body }).then(reload);
    const shortest = shortestPeriod(body);
    if (shortest === Infinity) await save();
    else confirm(ta.saveRetention, ta.retentionWarning(formatDuration(shortest)), save);
  };
  return (
    <Form action={ta.saveRetention} onSubmit={submit}>
      <div class="entry">
        <PeriodField name="all" label={ta.retentionScopes.all} initial={data.keep_s} />
        {KINDS.map((kind) => (
          <PeriodField
            key={kind}
            name={kind}
            label={ta.retentionScopes[kind]}
            initial={data.kinds?.[kind]}
          />
        ))}
      </div>
      <div class="entry">
        <h3>{ta.exceptions}</h3>
        {groups.map((id) => (
          <PeriodField
            key={id}
            name={id}
            label={groupName(id)}
            initial={data.conversations?.[id] ?? null}
          />
        ))}
        <GroupPicker except={groups} onPick={(id) => setAdded([...added, id])} />
      </div>
      <p class="hint" role="status">
        {data.effective_ms > 0 && ta.effectiveFrom(formatDate(data.effective_ms))}
      </p>
    </Form>
  );
}

function shortestPeriod({ keep_s, kinds, conversations }: RetentionPolicy): number {
  const periods = Object.values({ keep_s, ...kinds, ...conversations });
  return Math.min(...periods.map((period) => period ?? Infinity));
}

function PeriodField({ name, label, initial }: { name: string; label: string; initial: Period }) {
  const unlimited = initial === null ? "forever" : "inherit";
  const [mode, setMode] = useState(initial ? "days" : unlimited);
  const { inherit: _, ...ownModes } = ta.periods;
  return (
    <div class="period">
      <Select<string>
        label={label}
        name={name}
        options={name === "all" ? ownModes : ta.periods}
        value={mode}
        onChange={setMode}
      />
      {mode === "days" && (
        <label>
          <input
            type="number"
            name={`${name}-days`}
            aria-label={`${label}: ${ta.days}`}
            min={0}
            step="any"
            defaultValue={String(initial ? initial / DAY_S : SUGGESTED_DAYS)}
            required
          />
          {ta.days}
        </label>
      )}
    </div>
  );
}
