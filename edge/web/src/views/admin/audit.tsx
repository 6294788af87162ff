// The signed audit log as sentences, newest first.

import { http } from "../../connection/session.ts";
import { ta } from "../../text/admin.ts";
import { formatDate } from "../../text/time.ts";
import { useFetch } from "../controls/answer.tsx";
import { More } from "../controls/more.tsx";
import { describe, type Entry, isFailureOf } from "./audit-sentences.ts";
import { Empty } from "./lists.tsx";
import { markErased } from "./names.ts";

const PAGE = 50;

export function Audit() {
  const { data, status } = useFetch(readEnd);
  if (!data) return status;
  return data.n === 0 ? <Empty /> : <Page last={data.n} />;
}

/** The log is paged from its start, but a page beyond its end names the last entry. */
async function readEnd(): Promise<{ n: number }> {
  const { head } = await http.get("/v1/audit", { query: { after: Number.MAX_SAFE_INTEGER } });
  const [, claims = ""] = head.split(".");
  return JSON.parse(atob(claims.replaceAll("-", "+").replaceAll("_", "/")));
}

/** Also records erasures, because the page may still remember the names that they removed. */
async function readEntries(after: number, last: number) {
  const page = await http.get("/v1/audit", { query: { after, limit: last - after } });
  const entries = page.entries.map(({ line }): Entry => JSON.parse(line));
  markErased(entries.flatMap(({ action, detail }) => (action === "erasure.hidden" ? detail : [])));
  return page;
}

function Page({ last }: { last: number }) {
  const after = Math.max(0, last - PAGE);
  const { data, status } = useFetch(() => readEntries(after, last));
  if (!data) return status;
  return (
    <>
      <ul class="records">
        {data.entries.toReversed().map(({ n, line }, index, all) => {
          const entry: Entry = JSON.parse(line);
          const next: Entry | null = JSON.parse(all[index - 1]?.line ?? "null");
          return (
            <li key={n}>
              <details>
                <summary class="record">
                  <span class="lines">
                    {next && isFailureOf(entry, next) ? <s>{describe(entry)}</s> : describe(entry)}
                  </span>
                  <span class="hint">{formatDate(entry.ts_ms)}</span>
                </summary>
                <p class="hint">{ta.entryNumber(n)}</p>
                <samp dir="ltr">{line}</samp>
              </details>
            </li>
          );
        })}
      </ul>
      {after > 0 && (
        <More>
          <Page last={after} />
        </More>
      )}
    </>
  );
}
