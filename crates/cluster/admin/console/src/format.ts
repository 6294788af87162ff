// Formatting of numbers and times. Times are in UTC, as in the logs.

export const NONE = "–";
type Maybe = number | null | undefined;

const grouped = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });

export const count = (value: Maybe) => (value == null ? NONE : grouped.format(value));
export const percent = (share: Maybe) => (share == null ? NONE : `${count(share * 100)} %`);
export const plural = (n: number, noun: string) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;
export const sum = (values: Maybe[]) => values.reduce<number>((all, n) => all + (n ?? 0), 0);

/**
 * Formats a timestamp as HH:MM:SS. Tolerates invalid dates, because the value may come from a peer.
 */
export const formatTime = (ms: Maybe) => new Date(ms ?? Number.NaN).toJSON()?.slice(11, 19) ?? NONE;

export function duration(ms: Maybe): string {
  if (ms == null) return NONE;
  if (ms < 1_000) return `${count(ms < 10 ? Math.max(ms, 0) : Math.round(ms))} ms`;
  if (ms < 120_000) return `${count(ms / 1_000)} s`;
  return ms < 7_200_000 ? `${Math.round(ms / 60_000)} min` : `${Math.round(ms / 3_600_000)} h`;
}

export const age = (thenMs: Maybe, nowMs: number) => duration(thenMs && nowMs - thenMs);
