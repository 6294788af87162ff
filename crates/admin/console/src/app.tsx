// The layout shared by all views: navigation and the connection status.

import { effect, signal } from "@preact/signals";
import { clock } from "./format.ts";
import icon from "./icon.svg";
import { verdict } from "./mesh/health.ts";
import { isLive, isPaused, mesh } from "./mesh/live.ts";
import { OrderDialog } from "./orders/dialog.tsx";
import { draft, lock, secret } from "./orders/session.ts";
import { Badge } from "./parts/basics.tsx";
import { Nodes } from "./views/nodes.tsx";
import { Orders } from "./views/orders.tsx";
import { Overview } from "./views/overview.tsx";
import { Shards } from "./views/shards.tsx";
import { Timeline } from "./views/timeline.tsx";
import { Traffic } from "./views/traffic.tsx";

const VIEWS = Object.entries({ Overview, Nodes, Shards, Traffic, Timeline, Orders });
const hashOf = (view: string) => `#/${view.toLowerCase()}`;

const hash = signal(location.hash);
addEventListener("hashchange", () => {
  hash.value = location.hash;
});

effect(() => {
  const state = mesh.value && isLive.value ? verdict(mesh.value).headline : "Not connected";
  document.title = `${isPaused.value ? "Paused" : state} · Hearth console`;
});

export function App() {
  const [name, View] = VIEWS.find(([name]) => hashOf(name) === hash.value) ?? [
    "Overview",
    Overview,
  ];
  const now = mesh.value;
  return (
    <>
      <Header current={name} />
      <main class={isLive.value ? undefined : "stale"}>
        <h1 class="unseen">{name}</h1>
        {now && !isLive.value && (
          <p class="notice" role="alert">
            No answer from {now.asked}. This is the mesh as of {clock(now.at_ms)}. The page keeps
            trying; any other node has a console too.
          </p>
        )}
        {now ? <View mesh={now} /> : <p class="empty">Asking the nodes…</p>}
      </main>
      {draft.value && <OrderDialog draft={draft.value} />}
    </>
  );
}

function Header({ current }: { current: string }) {
  const now = mesh.value;
  return (
    <header class="top">
      <span class="brand">
        <img src={icon} alt="" width="24" height="24" />
        Hearth <span class="soft">{now?.world.name}</span>
      </span>
      <nav aria-label="Views">
        {VIEWS.map(([name]) => (
          <a key={name} href={hashOf(name)} aria-current={name === current ? "page" : undefined}>
            {name}
          </a>
        ))}
      </nav>
      <span class="row">
        {now && (
          <span class="soft wide-only">
            {now.asked} · {clock(now.at_ms)} UTC
          </span>
        )}
        {secret.value && (
          <button type="button" onClick={lock}>
            Lock
          </button>
        )}
        <Badge state={isLive.value ? "live" : "connecting"} />
      </span>
    </header>
  );
}
