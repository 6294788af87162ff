// The connection status line: region, edge and current state. Problems are shown only if they
// persist.

import { useEffect, useState } from "preact/hooks";
import { account, online, state, suspension, tabs } from "../connection/session.ts";
import { signInExpired } from "../identity/account.ts";
import { attempt } from "../model/notices.ts";
import { waiting } from "../model/outbox.ts";
import { storageFailed } from "../storage/local.ts";
import { isolate, t } from "../text/language.ts";
import { signInAt } from "./sign-in.tsx";

const GRACE_MS = 2_000;

export function ConnectionLine() {
  const { phase, region, edge, behind, moving, storeFailed } = state.value;
  const troubled = useLasting(!online.value || behind || Boolean(moving));
  const delayed = useLasting(waiting.value > 0);
  const calm = region && !troubled;
  const { issuer } = account;
  return (
    <footer class="connection">
      <span class={`dot ${calm ? "online" : "away"}`} />
      <span role="status">
        {calm ? t.connectedTo(isolate(region)) : trouble()}
        {delayed && ` · ${t.waiting(waiting.value)}`}
        {(storeFailed || storageFailed.value) && ` · ${t.storageFailed}`}
      </span>
      {calm && edge && <bdi>{new URL(edge).host}</bdi>}
      {signInExpired.value && issuer && (
        <button type="button" class="chip" onClick={() => attempt(signInAt(issuer))}>
          {t.signInAgain}
        </button>
      )}
      {phase === "closed" && (
        <button type="button" class="chip" onClick={() => tabs.reconnect()}>
          {t.reconnect}
        </button>
      )}
    </footer>
  );
}

function trouble(): string {
  const { phase, moving } = state.value;
  if (suspension.value) return t.suspended(isolate(suspension.value));
  if (moving && phase !== "offline")
    return moving.region ? t.movingTo(isolate(moving.region)) : t.moving;
  return {
    connecting: t.connecting,
    online: t.catchingUp,
    offline: t.presence.offline,
    closed: t.sessionEnded,
  }[phase];
}

function useLasting(condition: boolean): boolean {
  const [lasted, setLasted] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setLasted(condition), condition ? GRACE_MS : 0);
    return () => clearTimeout(timer);
  }, [condition]);
  return condition && lasted;
}
