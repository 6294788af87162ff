// Formats times in the page's language and the browser's regional format.

import { computed, signal } from "@preact/signals";
import { language } from "./language.ts";

const DAY_MS = 86_400_000;
/** Maximum timer delay. Timers pause while the device sleeps. */
const DAY_CHECK_MS = 60_000;

const midnight = (ms: number) => new Date(ms).setHours(0, 0, 0, 0);
/** Changes at midnight and with the time zone. Every view that shows a time then renders again. */
const today = signal(0);
let dayTimer: ReturnType<typeof setTimeout> | undefined;

function checkDay(): void {
  today.value = midnight(Date.now());
  const remainingMs = new Date().setHours(24, 0, 0, 0) - Date.now();
  clearTimeout(dayTimer);
  dayTimer = setTimeout(checkDay, Math.min(DAY_CHECK_MS, remainingMs));
}
checkDay();
for (const type of ["focus", "visibilitychange"]) addEventListener(type, checkDay);

const formats = computed(() => {
  void today.value;
  const locale = Intl.DateTimeFormat().resolvedOptions().locale;
  const tag = locale.startsWith(language.value) ? locale : language.value;
  return {
    clock: new Intl.DateTimeFormat(tag, { timeStyle: "short" }),
    date: new Intl.DateTimeFormat(tag, { month: "short", day: "numeric" }),
    year: new Intl.DateTimeFormat(tag, { dateStyle: "medium" }),
    day: new Intl.DateTimeFormat(tag, { dateStyle: "full" }),
    relative: new Intl.RelativeTimeFormat(tag, { numeric: "auto" }),
  };
});

export function daysBetween(fromMs: number, toMs: number): number {
  return Math.round((midnight(toMs) - midnight(fromMs)) / DAY_MS);
}

export function formatTime(ms: number): string {
  return formats.value.clock.format(ms);
}

export function formatDay(ms: number): string {
  const days = daysBetween(Date.now(), ms);
  return days >= -1 ? formats.value.relative.format(days, "day") : formats.value.day.format(ms);
}

/** Returns the time for today and the date otherwise, with the year if it could be ambiguous. */
export function formatShort(ms: number): string {
  const days = daysBetween(ms, Date.now());
  return days === 0 ? formatTime(ms) : formats.value[days > 300 ? "year" : "date"].format(ms);
}

/** Formats a full date and time, which may be in the future. */
export function formatDate(ms: number): string {
  return new Date(ms).toLocaleString(language.value, { dateStyle: "medium", timeStyle: "short" });
}

/** Formats a duration in the largest unit that divides it. */
export function formatDuration(seconds: number): string {
  const units = Object.entries({ day: 86_400, hour: 3_600, minute: 60 });
  const [unit, size] = units.find(([, size]) => seconds % size === 0) ?? ["second", 1];
  return (seconds / size).toLocaleString(language.value, {
    style: "unit",
    unit,
    unitDisplay: "long",
  });
}
