// Rarely used dialogs, whose code is loaded when they open.

import { toastOnError } from "../../model/notices.ts";
import { show } from "../controls/dialog.tsx";

export function showSearch(): void {
  toastOnError(import("./search.tsx").then(({ Search }) => show(<Search />)));
}

export function showReports(): void {
  toastOnError(import("./moderation.tsx").then(({ Moderation }) => show(<Moderation />)));
}

/** Shows a conversation's webhooks, or those of the whole tenant if no conversation is given. */
export function showHooks(conversation?: string): void {
  toastOnError(import("./hooks.tsx").then(({ Hooks }) => show(<Hooks id={conversation} />)));
}

export function showOwnData(view: "DownloadData" | "DeleteAccount"): void {
  toastOnError(import("./own-data.tsx").then(({ [view]: View }) => show(<View />)));
}

export function showDataProtection(): void {
  toastOnError(
    import("./data-protection.tsx").then(({ DataProtection }) => show(<DataProtection />)),
  );
}
