import type { MessageContent } from "@hearth/client";
import { language } from "./language.ts";

const UNITS = ["kilobyte", "megabyte", "gigabyte"];

export function fileSize(bytes: number): string {
  const step = Number(bytes >= 1e6) + Number(bytes >= 1e9);
  const format = { style: "unit", unit: UNITS[step], maximumFractionDigits: 1 } as const;
  return Math.max(0.1, bytes / 1_000 ** (step + 1)).toLocaleString(language.value, format);
}

/** Returns a message's text, or its file names if it has only attachments. */
export function summaryOf({ body, attachments = [] }: MessageContent): string {
  return body || attachments.map(({ name }) => name).join(", ");
}
