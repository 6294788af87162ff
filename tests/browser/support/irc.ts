import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";

const LOGS = process.env.HEARTH_IRC_LOGS;

/** Returns messages of the logs in `HEARTH_IRC_LOGS`, or generated lines of varying length. */
export function ircLines(count: number): string[] {
  if (!LOGS)
    return Array.from({ length: count }, (_, n) => `${n}${" some words".repeat((n * 7) % 13)}`);
  return readdirSync(LOGS)
    .filter((name) => name.endsWith(".raw.txt"))
    .flatMap((name) => readFileSync(join(LOGS, name), "utf8").split("\n"))
    .flatMap((line) => /^\[[\d:]+\] <[^>]+> (\S.*)/.exec(line)?.[1] ?? [])
    .slice(0, count);
}
