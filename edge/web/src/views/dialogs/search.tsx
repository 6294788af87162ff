// Searches messages as the user types. Selecting a hit jumps to it in its conversation.

import type { SearchHit, SearchResponse } from "@hearth/client";
import { signal } from "@preact/signals";
import { useEffect, useState } from "preact/hooks";
import { http } from "../../connection/session.ts";
import { open } from "../../model/conversation.ts";
import * as inbox from "../../model/inbox.ts";
import { errorText, toastOnError } from "../../model/notices.ts";
import { nameOf } from "../../model/people.ts";
import { openId } from "../../route.ts";
import { t } from "../../text/language.ts";
import { formatShort } from "../../text/time.ts";
import { Avatar } from "../controls/avatar.tsx";
import { close, Dialog } from "../controls/dialog.tsx";
import { Switch } from "../controls/form.tsx";

const DEBOUNCE_MS = 250;

/** The query outlives the dialog, so that the user can return for the next hit. */
const query = signal("");

export function Search() {
  const [onlyHere, setOnlyHere] = useState(false);
  const { results, error, loadMore } = useHits(query.value.trim(), onlyHere ? openId() : undefined);
  const count = results && (results.hits.length > 0 ? t.hits(results.hits.length) : t.noHits);
  return (
    <Dialog title={t.searchMessages} wide>
      <search class="stack" onKeyDown={onNavigationKey}>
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
          {results?.complete === false && ` · ${t.searchIncomplete}`}
        </p>
        <ul class="hits">
          {results?.hits.map((hit) => (
            <Hit key={`${hit.conversation_id} ${hit.seq}`} {...hit} />
          ))}
        </ul>
        {results?.next && (
          <button type="button" class="button" onClick={loadMore}>
            {t.showMore}
          </button>
        )}
      </search>
    </Dialog>
  );
}

function Hit({ conversation_id, seq, sender, ts_ms, snippet, highlights }: SearchHit) {
  const row = inbox.row(conversation_id);
  const boundaries = [0, ...highlights.flat()];
  const parts = boundaries.map((from, index) => snippet.slice(from, boundaries[index + 1]));
  const jump = () => {
    close();
    toastOnError(open(conversation_id).reveal(seq));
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
        <time class="hint">{formatShort(ts_ms)}</time>
      </button>
    </li>
  );
}

/**
 * Up and Down move the focus through the field and the hits. Enter in the field moves to the first
 * hit.
 */
function onNavigationKey(event: KeyboardEvent): void {
  const focusable = [
    ...(event.currentTarget as Element).querySelectorAll<HTMLElement>("input, .item"),
  ];
  const index = focusable.indexOf(event.target as HTMLElement);
  const offset = { ArrowDown: 1, ArrowUp: -1, Enter: Number(index === 0) }[event.key];
  if (!offset || event.isComposing) return;
  event.preventDefault();
  focusable[index + offset]?.focus();
}

function useHits(q: string, conversation_id?: string) {
  const key = `${conversation_id} ${q}`;
  const [state, setState] = useState<{ key?: string; results?: SearchResponse; error?: string }>(
    {},
  );
  const [pageRequests, setPageRequests] = useState(0);
  useEffect(() => {
    if (!q) return setState({});
    const controller = new AbortController();
    const { signal } = controller;
    const previous = state.key === key && state.results?.next ? state.results : undefined;
    const read = () =>
      http
        .get("/v1/search", {
          query: { q, conversation_id, cursor: previous?.next ?? undefined },
          signal,
        })
        .then(
          (page) =>
            setState({
              key,
              results: { ...page, hits: [...(previous?.hits ?? []), ...page.hits] },
            }),
          (error) =>
            signal.aborted || setState({ key, results: previous, error: errorText(error) }),
        );
    const timer = setTimeout(read, previous ? 0 : DEBOUNCE_MS);
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  }, [key, pageRequests]);
  return { ...state, loadMore: () => setPageRequests(pageRequests + 1) };
}
