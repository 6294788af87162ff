// Titles, filters and sections for the rows of the SDK's inbox.

import type { InboxEntry as Row } from "@hearth/client";
import { computed } from "@preact/signals";
import { isEmbedded } from "../embed/host.ts";
import { language } from "../text/language.ts";
import { foldName } from "../text/names.ts";
import { inbox } from "./chat.ts";
import { isEncrypted } from "./encryption.ts";
import { hasDirectory, matches, nameOf, profile } from "./people.ts";

export type { Row };

const hasEncrypted = computed(() =>
  inbox.sorted.value.some((row) => isEncrypted(row.conversation_id)),
);

/** Returns whether the user has an encrypted conversation that this page can show. */
export function usesEncryption(): boolean {
  return !isEmbedded && hasEncrypted.value;
}

/**
 * Divides rows into the sections of the sidebar, in their order. A team's groups keep their places,
 * whereas those of an application, such as orders, stay sorted by activity.
 */
export function sections(rows: Row[]) {
  const groups = rows.filter(({ kind }) => kind !== "direct");
  const { compare } = new Intl.Collator(language.value, { numeric: true });
  const byName = (a: Row, b: Row) =>
    Number(b.settings.pinned) - Number(a.settings.pinned) ||
    compare(titleOf(a), titleOf(b)) ||
    compare(a.conversation_id, b.conversation_id);
  return {
    groups: isEmbedded ? groups : groups.sort(byName),
    direct: rows.filter(({ kind }) => kind === "direct"),
  };
}

/** Without a directory no group is open, so none is marked. */
export function isPrivate({ kind, join_policy }: Row): boolean {
  return kind !== "direct" && join_policy !== "open" && hasDirectory.value && !isEmbedded;
}

export function titleOf(row: Row): string {
  return row.counterpart ? nameOf(row.counterpart) : (row.name ?? "…");
}

export function matchesTitle({ counterpart, name }: Row, query: string): boolean {
  // Only loaded names can match.
  if (counterpart && query) profile(counterpart);
  return counterpart ? matches(counterpart, query) : foldName(name ?? "").includes(foldName(query));
}
