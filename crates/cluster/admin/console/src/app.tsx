// The layout shared by all views: navigation and the connection status.

import { effect, signal } from "@preact/signals";
import { formatTime } from "./format.ts";
import icon from "./icon.svg";
import { healthSummary } from "./mesh/health.ts";
import { isLive, isPaused, mesh } from "./mesh/live.ts";
import { CommandDialog } from "./orders/dialog.tsx";
import { adminToken, draft, lock } from "./orders/session.ts";
import { Badge } from "./parts/basics.tsx";
import { QuorumWarnings } from "./parts/quorum.tsx";
import { Drill } from "./views/drill.tsx";
import { Health } from "./views/health.tsx";
import { Nodes } from "./views/nodes.tsx";
import { Commands } from "./views/orders.tsx";
import { Overview } from "./views/overview.tsx";
import { Shards } from "./views/shards.tsx";
import { Timeline } from "./views/timeline.tsx";
import { Traffic } from "./views/traffic.tsx";

const VIEWS = Object.entries({
  Overview,
  Health,
  Nodes,
  Shards,
  Traffic,
  Timeline,
  Commands,
  Drill,
});
// The Commands view has the same name in URLs as its API route, `/v1/orders`.
const hashOf = (view: string) => (view === "Commands" ? "#/orders" : `#/${view.toLowerCase()}`);

const hash = signal(location.hash);
addEventListener("hashchange", () => {
  hash.value = location.hash;
});

effect(() => {
  const state = mesh.value && isLive.value ? healthSummary(mesh.value).headline : "Not connected";
  document.title = `${isPaused.value ? "Paused" : state} · Hearth console`;
});

export function App() {
  const [name, View] = VIEWS.find(([name]) => hashOf(name) === hash.value) ?? [
    "Overview",
    Overview,
  ];
  const snapshot = mesh.value;
  return (
    <>
      <Header current={name} />
      <main class={isLive.value ? undefined : "stale"}>
        <h1 class="unseen">{name}</h1>
        {snapshot && !isLive.value && (
          <p class="notice" role="alert">
            No response from {snapshot.asked}. Showing the mesh as of {formatTime(snapshot.at_ms)}.
            Reconnecting; you can also open the console of any other node.
          </p>
        )}
        {snapshot && View !== Overview && <QuorumWarnings zones={snapshot.zones} />}
        {snapshot ? <View mesh={snapshot} /> : <p class="empty">Loading…</p>}
      </main>
      {draft.value && <CommandDialog draft={draft.value} />}
    </>
  );
}

function Header({ current }: { current: string }) {
  const snapshot = mesh.value;
  return (
    <header class="top">
      <span class="brand">
        <img src={icon} alt="" width="24" height="24" />
        Hearth <span class="soft">{snapshot?.world.name}</span>
      </span>
      <nav aria-label="Views">
        {VIEWS.map(([name]) => (
          <a key={name} href={hashOf(name)} aria-current={name === current ? "page" : undefined}>
            {name}
          </a>
        ))}
      </nav>
      <span class="row">
        {snapshot && (
          <span class="soft wide-only">
            {snapshot.asked} · {formatTime(snapshot.at_ms)} UTC
          </span>
        )}
        {adminToken.value && (
          <button type="button" onClick={lock}>
            Lock
          </button>
        )}
        <Badge state={isLive.value ? "live" : "connecting"} />
      </span>
    </header>
  );
}
