// Searches messages as the user types. Selecting a hit jumps to it in its conversation.

import type { SearchHit } from "@hearth/client";
import { type Signal, signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { hasFeature } from "../../identity/config.ts";
import { inbox } from "../../model/chat.ts";
import { isEncrypted } from "../../model/encryption.ts";
import { titleOf, usesEncryption } from "../../model/inbox.ts";
import { privateMentions, snippetParts } from "../../model/mentions.ts";
import { nameOf } from "../../model/people.ts";
import { openId } from "../../route.ts";
import { t } from "../../text/language.ts";
import { parseQuery, widened, withName } from "../../text/search-query.ts";
import { formatShort } from "../../text/time.ts";
import { Avatar, ConversationAvatar } from "../controls/avatar.tsx";
import { Dialog } from "../controls/dialog.tsx";
import { Switch } from "../controls/form.tsx";
import { useSuggestions } from "../controls/suggestions.tsx";
import { choose, mentionQueries, useResolved } from "./search-filters.ts";
import { jumpTo, mergeHits, useHits } from "./search-hits.tsx";
import { useLocalHits } from "./search-local.tsx";

const SUGGESTIONS_MAX = 5;

/** The query outlives the dialog, so that the user can return for the next hit. */
const query = signal("");
/** Separate, so that words from an encrypted conversation are never sent to the server. */
const localQuery = signal("");

export function Search() {
  const [isLocal, setLocal] = useState(() => isEncrypted(openId() ?? "") || !hasFeature("search"));
  const source = usesEncryption() && hasFeature("search") && (
    <Switch label={t.e2ee.searchLocal} on={isLocal} onChange={setLocal} />
  );
  return (
    <Dialog title={t.searchMessages} wide>
      {isLocal ? <LocalSearch source={source} /> : <ServerSearch source={source} />}
    </Dialog>
  );
}

/** The total is unknown while there are further pages. */
function countText(count: number, hasMore: boolean): string {
  if (count === 0) return t.noHits;
  return hasMore ? t.firstHits(count) : t.hits(count);
}

function LocalSearch({ source }: { source: ComponentChildren }) {
  const [onlyHere, setOnlyHere] = useState(false);
  const here = onlyHere ? openId() : undefined;
  const { hits, error, more, isStale } = useLocalHits(localQuery.value.trim(), here);
  const count = hits && countText(hits.length, Boolean(more));
  return (
    <search class="stack" onKeyDown={onNavigationKey}>
      <QueryField query={localQuery} />
      {source}
      {isEncrypted(openId() ?? "") && (
        <Switch label={t.onlyHere} on={onlyHere} onChange={setOnlyHere} />
      )}
      <p class={error ? "error" : "hint"} aria-live="polite">
        {error ?? count ?? t.e2ee.searchHint}
      </p>
      <Hits hits={hits} isStale={isStale} />
      {more}
    </search>
  );
}

function QueryField({
  query,
  ...rest
}: {
  query: Signal<string>;
  onKeyDown?(event: KeyboardEvent): void;
}) {
  const ref = useRef<HTMLInputElement>(null);
  // `autofocus` has no effect when the user switches between the two searches.
  useLayoutEffect(() => ref.current?.focus(), []);
  return (
    <input
      ref={ref}
      type="search"
      dir={query.value ? "auto" : undefined}
      autofocus
      aria-label={t.searchMessages}
      value={query}
      onFocus={({ currentTarget }) => currentTarget.select()}
      onInput={({ currentTarget }) => {
        query.value = currentTarget.value;
      }}
      {...rest}
    />
  );
}

function Hits({ hits, isStale }: { hits?: SearchHit[]; isStale: boolean }) {
  return (
    <ul class="hits" aria-busy={isStale}>
      {hits?.map((hit) => (
        <Hit key={`${hit.conversation_id} ${hit.seq}`} {...hit} />
      ))}
    </ul>
  );
}

function ServerSearch({ source }: { source: ComponentChildren }) {
  const [onlyHere, setOnlyHere] = useState(false);
  const { q, sender, conversation, unresolved, suggestions } = useQuery();
  const conversation_id = conversation ?? (onlyHere ? openId() : undefined);
  const filters = { sender, conversation_id };
  const [first, second] = unresolved ? [] : mentionQueries(q).map((q) => ({ q, ...filters }));
  const exact = useHits((q || sender) && !unresolved ? { q, ...filters } : undefined);
  const wider = q && !exact.isStale && exact.results?.hits.length === 0 && widened(q);
  const { results, error, more, isStale } = mergeHits(
    exact,
    useHits(wider ? { q: wider, ...filters } : undefined),
    useHits(first),
    useHits(second),
  );
  const problem = unresolved && (unresolved.candidates.length > 0 ? t.chooseSuggestion : t.noHits);
  const count = results && countText(results.hits.length, Boolean(more));
  return (
    <search class="stack" onKeyDown={onNavigationKey}>
      <QueryField query={query} onKeyDown={suggestions.onKey} {...suggestions.aria} />
      {suggestions.list}
      {source}
      {openId() && !isEncrypted(openId() ?? "") && !conversation && (
        <Switch label={t.onlyHere} on={onlyHere} onChange={setOnlyHere} />
      )}
      <p class={error ? "error" : "hint"} aria-live="polite">
        {problem ?? error ?? count ?? t.searchHint}
        {results?.complete === false && ` · ${t.searchIncomplete}`}
      </p>
      <Hits hits={results?.hits} isStale={isStale} />
      {more}
    </search>
  );
}

/** Suggestions are shown for the filter being typed, or else for one whose name is ambiguous. */
function useQuery() {
  const { words, filters } = parseQuery(query.value);
  const resolved = useResolved(filters);
  const unresolved = resolved.find(({ id }) => !id);
  const active = resolved.find(({ end }) => end === query.value.length) ?? unresolved;
  const suggestions = useSuggestions(
    active?.candidates.slice(0, SUGGESTIONS_MAX) ?? [],
    (id) => {
      if (active) query.value = withName(query.value, active, choose(active.kind, id));
    },
    active?.kind === "in" ? { label: t.conversations, row: conversationRow } : undefined,
  );
  const [sender, conversation] = ["from", "in"].map(
    (kind) => resolved.findLast((it) => it.kind === kind)?.id,
  );
  return { q: words || undefined, sender, conversation, unresolved, suggestions };
}

function conversationRow(id: string) {
  const row = inbox.row(id);
  return (
    row && (
      <>
        <ConversationAvatar row={row} />
        <bdi class="clip">{titleOf(row)}</bdi>
      </>
    )
  );
}

function Hit(hit: SearchHit) {
  const { conversation_id, sender, ts_ms, attachments } = hit;
  const parts = snippetParts(
    hit.snippet,
    hit.highlights,
    privateMentions(conversation_id, hit.snippet),
  );
  const row = inbox.row(conversation_id);
  return (
    <li>
      <button type="button" class="item" onClick={() => jumpTo(hit)}>
        <Avatar user={sender} />
        <span class="lines">
          <span class="hint clip">
            <bdi>{nameOf(sender)}</bdi> ·{" "}
            <bdi>{row?.counterpart === sender ? t.kinds.direct : row && titleOf(row)}</bdi>
            {attachments && ` · ${t.files(attachments.length)}`}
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
    ...(event.currentTarget as Element).querySelectorAll<HTMLElement>(
      "input, [aria-busy=false] .item",
    ),
  ];
  const index = focusable.indexOf(event.target as HTMLElement);
  const offset = { ArrowDown: 1, ArrowUp: -1, Enter: Number(index === 0) }[event.key];
  if (!offset || event.defaultPrevented) return;
  event.preventDefault();
  focusable[index + offset]?.focus();
}
