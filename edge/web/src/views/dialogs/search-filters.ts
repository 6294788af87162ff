// Resolves the names in `from:` and `in:` to ids.

import { useEffect, useState } from "preact/hooks";
import { me } from "../../connection/session.ts";
import { chat, inbox } from "../../model/chat.ts";
import { titleOf } from "../../model/inbox.ts";
import { ERASED, nameOf, plainName, search } from "../../model/people.ts";
import { inBackground } from "../../model/schedule.ts";
import { foldName } from "../../text/names.ts";
import { type Filter, isSameName, startsName, unquoted } from "../../text/search-query.ts";
import { DEBOUNCE_MS } from "./search-hits.tsx";

/** Bounds the profiles that are fetched. Other people are found through the directory. */
const PEOPLE_MAX = 500;

interface Resolved extends Filter {
  /** Undefined if the name is unknown or ambiguous. */
  id?: string;
  candidates: string[];
}

/** The suggestions that were chosen last, because names are not unique. */
const chosen = new Map<Filter["kind"], { name: string; id: string }>();

/** Remembers a suggestion, and returns the name that stands for it in the search field. */
export function choose(kind: Filter["kind"], id: string): string {
  const name = unquoted(labelOf(kind, id));
  chosen.set(kind, { name, id });
  return name;
}

export function useResolved(filters: Filter[]): Resolved[] {
  const person = filters.findLast(({ kind }) => kind === "from")?.name.trim();
  const [directory, setDirectory] = useState<string[]>([]);
  useEffect(() => {
    let isCurrent = true;
    const read = () =>
      person && inBackground(search(person).then((users) => isCurrent && setDirectory(users)));
    const timer = setTimeout(read, DEBOUNCE_MS);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  }, [person]);
  const conversations = () => inbox.sorted.value.map((row) => row.conversation_id);
  return filters.map((it) => resolve(it, it.kind === "from" ? people(directory) : conversations()));
}

/** Returns variants of a query with a person's name replaced by their id, best matches first. */
export function mentionQueries(query = ""): string[] {
  if (!query || query !== unquoted(query)) return [];
  const words = query.split(/\s+/);
  const variants = people([]).flatMap((user) => {
    const name = foldName(plainName(user)).split(" ");
    const others = words.filter((word) => !name.includes(foldName(word.replace(/^@/, ""))));
    return others.length < words.length && plainName(user) !== user
      ? [[`"${user}"`, ...others]]
      : [];
  });
  return variants.sort((a, b) => a.length - b.length).map((terms) => terms.join(" "));
}

function people(directory: string[]): string[] {
  const contacts = inbox.sorted.value.flatMap((row) => row.counterpart ?? row.last?.sender ?? []);
  const members = [...chat.opened.values()].flatMap(({ group }) => group.value?.members ?? []);
  const known = [...new Set([me, ...contacts, ...members.map(({ user_id }) => user_id)])];
  return [...new Set([...known.slice(0, PEOPLE_MAX), ...directory])].filter(
    (user) => user !== ERASED,
  );
}

function resolve(filter: Filter, ids: string[]): Resolved {
  const { kind, name } = filter;
  const choice = chosen.get(kind);
  if (choice?.name === name) return { ...filter, id: choice.id, candidates: [] };
  const byId = ids.filter(
    (id) => (inbox.row(id)?.counterpart ?? id) === (name === "me" ? me : name),
  );
  const similar = ids.filter((id) => startsName(labelOf(kind, id), name));
  const exact = similar.filter((id) => isSameName(labelOf(kind, id), name));
  const candidates = [...new Set([...byId, ...exact, ...similar])];
  // A sender who is in no list can still be given by id.
  const fallback = kind === "from" ? [name] : [];
  const best = [byId, exact, similar].find((found) => found.length > 0) ?? fallback;
  return { ...filter, id: name && best.length === 1 ? best[0] : undefined, candidates };
}

function labelOf(kind: Filter["kind"], id: string): string {
  if (kind === "from") return nameOf(id);
  const row = inbox.row(id);
  return row ? titleOf(row) : "";
}
