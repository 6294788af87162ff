// Searches messages as the user types. Selecting a hit jumps to it in its conversation.

import type { SearchHit, SearchResponse } from "@hearth/client";
import { signal } from "@preact/signals";
import { useEffect, useState } from "preact/hooks";
import { http } from "../../connection/session.ts";
import { open } from "../../model/conversation.ts";
import * as inbox from "../../model/inbox.ts";
import { attempt, explain } from "../../model/notices.ts";
import { nameOf } from "../../model/people.ts";
import { openId } from "../../route.ts";
import { t } from "../../text/language.ts";
import { brief } from "../../text/time.ts";
import { Avatar } from "../controls/avatar.tsx";
import { close, Dialog } from "../controls/dialog.tsx";
import { Switch } from "../controls/form.tsx";

const PAUSE_MS = 250;

/** The query outlives the dialog, so that the user can return for the next hit. */
const query = signal("");

export function Search() {
  const [onlyHere, setOnlyHere] = useState(false);
  const { found, error, more } = useHits(query.value.trim(), onlyHere ? openId() : undefined);
  const count = found && (found.hits.length > 0 ? t.hits(found.hits.length) : t.noHits);
  return (
    <Dialog title={t.searchMessages} wide>
      <search class="stack" onKeyDown={step}>
        <input
          type="search"
          dir={query.value ? "auto" : undefined}
          autofocus
          aria-label={t.searchMessages}
          value={query}
          onFocus={({ currentTarget }) => currentTarget.select()}
          onInput={({ currentTarget }) => {
            query.value = currentTarget.value;
          }}
        />
        {openId() && <Switch label={t.onlyHere} on={onlyHere} onChange={setOnlyHere} />}
        <p class={error ? "error" : "hint"} aria-live="polite">
          {error ?? count ?? t.searchHint}
          {found?.complete === false && ` · ${t.searchIncomplete}`}
        </p>
        <ul class="hits">
          {found?.hits.map((hit) => (
            <Hit key={`${hit.conversation_id} ${hit.seq}`} {...hit} />
          ))}
        </ul>
        {found?.next && (
          <button type="button" class="button" onClick={more}>
            {t.showMore}
          </button>
        )}
      </search>
    </Dialog>
  );
}

function Hit({ conversation_id, seq, sender, ts_ms, snippet, highlights }: SearchHit) {
  const row = inbox.row(conversation_id);
  const cuts = [0, ...highlights.flat()];
  const parts = cuts.map((from, index) => snippet.slice(from, cuts[index + 1]));
  const jump = () => {
    close();
    attempt(open(conversation_id).reveal(seq));
  };
  return (
    <li>
      <button type="button" class="item" onClick={jump}>
        <Avatar user={sender} />
        <span class="lines">
          <span class="hint clip">
            <bdi>{nameOf(sender)}</bdi> ·{" "}
            <bdi>{row?.counterpart === sender ? t.kinds.direct : row && inbox.title(row)}</bdi>
          </span>
          <span dir="auto">
            {parts.map((part, index) => (index % 2 ? <mark>{part}</mark> : part))}
          </span>
        </span>
        <time class="hint">{brief(ts_ms)}</time>
      </button>
    </li>
  );
}

/**
 * Up and Down move the focus through the field and the hits. Enter in the field moves to the first
 * hit.
 */
function step(event: KeyboardEvent): void {
  const stops = [...(event.currentTarget as Element).querySelectorAll<HTMLElement>("input, .item")];
  const at = stops.indexOf(event.target as HTMLElement);
  const by = { ArrowDown: 1, ArrowUp: -1, Enter: Number(at === 0) }[event.key];
  if (!by || event.isComposing) return;
  event.preventDefault();
  stops[at + by]?.focus();
}

function useHits(q: string, conversation_id?: string) {
  const key = `${conversation_id} ${q}`;
  const [state, setState] = useState<{ key?: string; found?: SearchResponse; error?: string }>({});
  const [asked, setAsked] = useState(0);
  useEffect(() => {
    if (!q) return setState({});
    const stop = new AbortController();
    const { signal } = stop;
    const earlier = state.key === key && state.found?.next ? state.found : undefined;
    const read = () =>
      http
        .get("/v1/search", {
          query: { q, conversation_id, cursor: earlier?.next ?? undefined },
          signal,
        })
        .then(
          (page) =>
            setState({ key, found: { ...page, hits: [...(earlier?.hits ?? []), ...page.hits] } }),
          (error) => signal.aborted || setState({ key, found: earlier, error: explain(error) }),
        );
    const timer = setTimeout(read, earlier ? 0 : PAUSE_MS);
    return () => {
      clearTimeout(timer);
      stop.abort();
    };
  }, [key, asked]);
  return { ...state, more: () => setAsked(asked + 1) };
}
