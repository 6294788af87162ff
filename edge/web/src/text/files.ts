import type { MessageContent } from "@hearth/client";
import { language, t } from "./language.ts";

const UNITS = ["kilobyte", "megabyte", "gigabyte"];

export function fileSize(bytes: number): string {
  const step = Number(bytes >= 1e6) + Number(bytes >= 1e9);
  const format = { style: "unit", unit: UNITS[step], maximumFractionDigits: 1 } as const;
  return Math.max(0.1, bytes / 1_000 ** (step + 1)).toLocaleString(language.value, format);
}

/** Formats a playing time as `m:ss`, or as `h:mm:ss` from one hour on. */
export function duration(ms: number): string {
  const seconds = Math.round(ms / 1_000);
  const parts = [seconds / 3_600, (seconds / 60) % 60, seconds % 60];
  const padded = parts.map((part) => String(Math.floor(part)).padStart(2, "0"));
  return padded.join(":").replace(/^(00:)?0?/, "");
}

export function isUndecrypted({ body_kind = "" }: { body_kind?: string }): boolean {
  return Object.hasOwn(t.e2ee.unreadable, body_kind);
}

/** Returns a message's text, or its file names if it has only attachments. */
export function summaryOf(message: MessageContent & { body_kind?: string }): string {
  const { body, attachments = [] } = message;
  if (isUndecrypted(message)) return t.e2ee.message;
  // The extension of a recording depends on the sender's browser, and means nothing to a reader.
  const names = attachments.map(({ name, content_type }) =>
    content_type?.startsWith("audio/") ? name?.replace(/\.\w+$/, "") : name,
  );
  return body || names.join(", ");
}
