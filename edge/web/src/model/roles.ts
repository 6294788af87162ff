// The user's roles in the tenant, and the backups and reports that need them. The roles come
// with the user's profile, because only the edge maps a provider's claims to them.

import type { BackupsResponse, ClientEvent, Failure } from "@hearth/client";
import { computed, effect, signal, untracked } from "@preact/signals";
import { http, online, scoped } from "../connection/session.ts";
import { isEmbedded } from "../embed/host.ts";
import { hasFeature } from "../identity/config.ts";
import { writeStored } from "../storage/local.ts";
import { focused, visible } from "./focus.ts";
import { coalesce, inBackground } from "./schedule.ts";

export const TENANT_ROLES = ["tenant_admin", "moderator", "compliance"] as const;
export type TenantRole = (typeof TENANT_ROLES)[number];

const POLL_MS = 60_000;

export const isAdmin = signal(false);
/** Known only to tenant admins. */
const backups = signal<BackupsResponse | undefined>(undefined);
/** Names the text for the most urgent failure that an admin must act on. */
export const serverProblem = computed(() => {
  if (backups.value?.error) return "backupFailed";
  if (backups.value?.certificate_error) return "renewalFailed";
  if (backups.value?.drill_error) return "drillFailed";
  return backups.value?.prune_error ? "pruningFailed" : undefined;
});

const pollSoon = coalesce(POLL_MS, () => inBackground(refreshBackups()));

/** A tenant admin also counts as a moderator. */
export const isModerator = signal(false);
export const hasOpenReports = signal(false);

/** No event announces a report, so they are polled, and read when the user returns to the page. */
export function start(): void {
  effect(() => {
    if (!isModerator.value || !online.value || !visible.value) return;
    if (focused.value) untracked(refreshReports);
    const timer = setInterval(refreshReports, POLL_MS);
    return () => clearInterval(timer);
  });
}

export function refreshReports(): void {
  const read = http.get("/v1/moderation/reports", { query: { state: "open", limit: 1 } });
  inBackground(
    ifAllowed(read).then((page) => {
      hasOpenReports.value = Boolean(page?.reports.length);
    }),
  );
}

export function apply(event: ClientEvent): void {
  if (event.type === "connected") writeStored(scoped("tenant"), event.payload.tenant);
}

export function setRoles(roles: string[] = []): void {
  const wasAdmin = isAdmin.value;
  isAdmin.value = !isEmbedded && roles.includes("tenant_admin");
  isModerator.value =
    hasFeature("moderation") && (isAdmin.value || (!isEmbedded && roles.includes("moderator")));
  if (isAdmin.value !== wasAdmin) inBackground(refreshBackups());
}

/** Repeats itself while the user is an admin. */
export async function refreshBackups(): Promise<BackupsResponse | undefined> {
  if (isAdmin.value) pollSoon();
  backups.value = isAdmin.value ? await ifAllowed(http.get("/v1/backups")) : undefined;
  if (!backups.value) isAdmin.value = false;
  return backups.value;
}

/** Returns the roles whose services are enabled. */
export async function readRoles(): Promise<TenantRole[]> {
  const { roles = [] } = await http.get("/v1/users/me");
  setRoles(roles);
  const isUsable = {
    tenant_admin: isAdmin.value,
    moderator: isModerator.value,
    compliance: hasFeature("compliance") && roles.includes("compliance"),
  };
  return TENANT_ROLES.filter((role) => isUsable[role]);
}

/** Resolves to `undefined` if the resource is not available to this user. */
export function ifAllowed<T>(request: Promise<T>): Promise<T | undefined> {
  return request.catch((error: Failure) => {
    if (["forbidden", "not_found", "not_a_member"].includes(error.code)) return undefined;
    throw error;
  });
}
