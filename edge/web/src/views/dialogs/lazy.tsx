// Dialogs that few visits need. Their code loads when they open.

import { attempt } from "../../model/notices.ts";
import { show } from "../controls/dialog.tsx";

export function showSearch(): void {
  attempt(import("./search.tsx").then(({ Search }) => show(<Search />)));
}

export function showReports(): void {
  attempt(import("./moderation.tsx").then(({ Moderation }) => show(<Moderation />)));
}

/** Without a conversation: those of the whole tenant. */
export function showHooks(conversation?: string): void {
  attempt(import("./hooks.tsx").then(({ Hooks }) => show(<Hooks id={conversation} />)));
}
