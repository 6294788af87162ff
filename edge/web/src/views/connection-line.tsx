// The connection status line: region, edge and current state. Problems are shown only if they
// persist.

import { useEffect, useMemo, useState } from "preact/hooks";
import { lateReads } from "../connection/http.ts";
import { account, lockout, online, state, tabs } from "../connection/session.ts";
import { onlyConversation } from "../embed/host.ts";
import { signInExpired } from "../identity/account.ts";
import { isSingleRegion } from "../identity/config.ts";
import { inbox } from "../model/chat.ts";
import { heldCount, withStrayDraft, withUnsent } from "../model/draft.ts";
import { toastOnError } from "../model/notices.ts";
import { isHomeDown, pendingCount } from "../model/outbox.ts";
import { restoreNotice } from "../model/restore.ts";
import { serverProblem } from "../model/roles.ts";
import { reloadReason } from "../model/upgrade.ts";
import { openId, paths } from "../route.ts";
import { storageFailed } from "../storage/local.ts";
import { isolate, t } from "../text/language.ts";
import { signInAt } from "./sign-in.tsx";

const GRACE_MS = 2_000;

export function ConnectionLine() {
  const { phase, region, edge, behind, moving, storeFailed } = state.value;
  const isLate = behind || lateReads.value.length > 0 || isHomeDown();
  const degraded = useSustained(!online.value || isLate || Boolean(moving));
  const waiting = pendingCount.value + heldCount.value;
  const delayed = useSustained(waiting > 0);
  // The inbox marks the conversations that it shows.
  const isHidden = (id: string) =>
    (inbox.row(id)?.settings.archived ?? true) && id !== openId() && !onlyConversation.value;
  const failed = withUnsent().find(isHidden);
  const unsent = failed ?? withStrayDraft().find(isHidden);
  const healthy = region && !degraded;
  const isCalm = healthy && !delayed && !unsent && !storeFailed && !storageFailed.value;
  const { issuer } = account;
  const restored = useMemo(restoreNotice, []);
  const dismissRestored = () => {
    restored.value = false;
  };
  return (
    <footer class="connection" data-calm={isCalm}>
      <span class={`dot ${healthy ? "online" : "away"}`} />
      <span role="status">
        {healthy ? connectedText(region) : problemText()}
        {delayed && ` · ${t.waiting(waiting)}`}
        {(storeFailed || storageFailed.value) && ` · ${t.storageFailed}`}
      </span>
      {healthy && edge && !isSingleRegion() && <bdi class="wide-only">{new URL(edge).host}</bdi>}
      {unsent && (
        <a class="chip" href={paths.conversation(unsent)}>
          {failed ? t.notSent : t.draft}
        </a>
      )}
      {signInExpired.value && issuer && (
        <button type="button" class="chip" onClick={() => toastOnError(signInAt(issuer))}>
          {t.signInAgain}
        </button>
      )}
      {phase === "closed" && (
        <button type="button" class="chip" onClick={() => tabs.reconnect()}>
          {t.reconnect}
        </button>
      )}
      {serverProblem.value && (
        <p class="reload error" role="alert">
          {t[serverProblem.value]}
          <a class="chip" href={paths.admin("backups")}>
            {t.details}
          </a>
        </p>
      )}
      {restored.value && (
        <p class="reload" role="alert">
          {t.restored}
          <button type="button" class="chip" onClick={dismissRestored}>
            {t.dismiss}
          </button>
        </p>
      )}
      {/* Offline, a part is missing for that reason, and a reload would not bring it. */}
      {reloadReason.value && phase !== "offline" && (
        <p class="reload" role="alert">
          {t.reloadBecause[reloadReason.value]}
          <button type="button" class="button primary" onClick={() => location.reload()}>
            {t.reload}
          </button>
        </p>
      )}
    </footer>
  );
}

function connectedText(region: string): string {
  return isSingleRegion() ? t.connected : t.connectedTo(isolate(region));
}

function problemText(): string {
  const { phase, behind, moving } = state.value;
  if (lockout.value) return lockout.value;
  if (moving && phase !== "offline")
    return moving.region ? t.movingTo(isolate(moving.region)) : t.moving;
  if (isHomeDown()) return t.someHomeDown;
  return {
    connecting: t.connecting,
    online: behind ? t.catchingUp : t.waitingForServer,
    offline: t.presence.offline,
    closed: t.sessionEnded,
  }[phase];
}

function useSustained(condition: boolean): boolean {
  const [sustained, setSustained] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setSustained(condition), condition ? GRACE_MS : 0);
    return () => clearTimeout(timer);
  }, [condition]);
  return condition && sustained;
}
