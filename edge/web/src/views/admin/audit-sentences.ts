// Turns an entry of the audit log into sentences with names.

import type { Role } from "@hearth/client";
import type { TenantRole } from "../../model/roles.ts";
import { ta } from "../../text/admin.ts";
import { isolate, language, t } from "../../text/language.ts";
import { groupName, subjectName } from "./names.ts";

export interface Entry {
  ts_ms: number;
  action: string;
  by?: string;
  detail: {
    subject?: string;
    conversation_id?: string;
    /** The action that failed. */
    request?: string;
    add?: string[];
    remove?: string[];
    roles?: TenantRole[] | Record<string, Role>;
    join_policy?: string;
    auto_join?: boolean;
  };
}

export function describe(entry: Entry): string {
  const { action, detail } = entry;
  if (action === "request.fail" && detail.request)
    return `${ta.failedAttempt} ${describe({ ...entry, action: detail.request })}`;
  if (action === "group.administer")
    return groupChanges(entry).join(" ") || sentence(entry, action);
  const roles = Array.isArray(detail.roles) ? detail.roles.map((role) => ta.roles[role]) : [];
  return sentence(entry, action, { roles: list(roles) || t.roles.member });
}

/** An action is recorded before it runs, and again if it fails. */
export function isFailureOf(entry: Entry, { by, detail }: Entry): boolean {
  const hasSameDetail = JSON.stringify({ ...detail, ...entry.detail }) === JSON.stringify(detail);
  return detail.request === entry.action && by === entry.by && hasSameDetail;
}

function groupChanges(entry: Entry): string[] {
  const { add = [], remove = [], roles = {}, join_policy, auto_join } = entry.detail;
  const names = (subjects: string[]) => list(subjects.map((it) => isolate(subjectName(it))));
  const sentences = [
    add.length > 0 && sentence(entry, "group.add", { target: names(add) }),
    remove.length > 0 && sentence(entry, "group.remove", { target: names(remove) }),
    ...Object.entries(roles as Record<string, Role>).map(([subject, role]) =>
      sentence(entry, "group.role", { target: names([subject]), roles: t.roles[role] }),
    ),
    join_policy && sentence(entry, join_policy === "open" ? "group.open" : "group.close"),
    auto_join !== undefined && sentence(entry, auto_join ? "group.auto_join" : "group.manual_join"),
  ];
  return sentences.flatMap((text) => text || []);
}

function sentence(
  { by, detail }: Entry,
  action: string,
  given: Record<string, string> = {},
): string {
  const { subject, conversation_id } = detail;
  const group = () => (conversation_id ? groupName(conversation_id) : ta.someConversation);
  const whole = () => (conversation_id ? group() : ta.theOrganisation);
  // Functions, so that only the names in the sentence are fetched.
  const values: Record<string, () => string> = {
    by: () => (by ? subjectName(by) : ta.theServer),
    target: () => (subject ? subjectName(subject) : whole()),
    group,
    action: () => action,
  };
  const templates: Record<string, string> = ta.audit;
  const variant = "legal_hold_id" in detail ? templates[`${action}.hold`] : undefined;
  const template = variant ?? templates[action] ?? ta.unknownAction;
  return template.replace(
    /\{(\w+)\}/g,
    (_, name) => given[name] ?? isolate(values[name]?.() ?? ""),
  );
}

function list(items: string[]): string {
  return new Intl.ListFormat(language.value).format(items);
}
