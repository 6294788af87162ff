// The app layout: the inbox beside the view for the current route. A narrow window shows only one
// of them.

import { useSignalEffect } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { me } from "../connection/session.ts";
import { badge } from "../model/inbox.ts";
import { announcement } from "../model/notices.ts";
import { nameOf } from "../model/people.ts";
import { inBackground } from "../model/schedule.ts";
import { route } from "../route.ts";
import { ConnectionLine } from "./connection-line.tsx";
import { modal } from "./controls/dialog.tsx";
import { ConversationView } from "./conversation/view.tsx";
import { Sidebar } from "./inbox/sidebar.tsx";
import { onShortcut } from "./shortcuts.tsx";
import { Toasts } from "./toasts.tsx";
import { Invitation, Welcome } from "./welcome.tsx";

export function App() {
  useEffect(() => addEventListener("keydown", onShortcut), []);
  useSignalEffect(() => {
    document.title = `${badge.value ? `(${badge.value}) ` : ""}Hearth · ${nameOf(me)}`;
    if (navigator.setAppBadge) inBackground(navigator.setAppBadge(badge.value));
  });
  const current = route.value;
  return (
    <div class="app" data-view={current.view}>
      <Sidebar />
      <main>
        {current.view === "home" && <Welcome />}
        {current.view === "invite" && <Invitation key={current.code} code={current.code} />}
        {current.view === "conversation" && <ConversationView key={current.id} {...current} />}
      </main>
      <ConnectionLine />
      {/* A modal covers the page, so it shows the toasts itself. */}
      {modal.value ?? <Toasts />}
      <div class="visually-hidden" aria-live="polite">
        {announcement}
      </div>
    </div>
  );
}
