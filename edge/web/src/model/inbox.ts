// Titles, filters and sections for the rows of the SDK's inbox.

import type { InboxEntry as Row } from "@hearth/client";
import { computed } from "@preact/signals";
import { isEmbedded } from "../embed/host.ts";
import { foldName } from "../text/names.ts";
import { inbox } from "./chat.ts";
import { isEncrypted } from "./encryption.ts";
import { matches, nameOf, profile } from "./people.ts";

export type { Row };

const hasEncrypted = computed(() =>
  inbox.sorted.value.some((row) => isEncrypted(row.conversation_id)),
);

/** Returns whether the user has an encrypted conversation that this page can show. */
export function usesEncryption(): boolean {
  return !isEmbedded && hasEncrypted.value;
}

/** Divides rows into the sections of the sidebar, in their order. */
export function sections(rows: Row[]) {
  return {
    groups: rows.filter(({ kind }) => kind !== "direct"),
    direct: rows.filter(({ kind }) => kind === "direct"),
  };
}

export function titleOf(row: Row): string {
  return row.counterpart ? nameOf(row.counterpart) : (row.name ?? "…");
}

export function matchesTitle({ counterpart, name }: Row, query: string): boolean {
  // Only loaded names can match.
  if (counterpart && query) profile(counterpart);
  return counterpart ? matches(counterpart, query) : foldName(name ?? "").includes(foldName(query));
}
