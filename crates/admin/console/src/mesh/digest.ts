// Many nodes report the same event. These pure functions group the reports into one timeline line,
// and summarize a region outage as an incident.

import { plural } from "../format.ts";
import type { MeshEvent } from "./types.ts";

/** Similar events within this window are grouped into one line. */
const GROUP_WINDOW_MS = 10_000;
/** Events within this time before or after an outage is detected belong to its incident. */
const INCIDENT_MS = 60_000;

export interface EventGroup {
  first: MeshEvent;
  all: MeshEvent[];
}

/** Groups events, given oldest first, into lines, returned newest first. */
export function groupEvents(events: MeshEvent[]): EventGroup[] {
  const open = new Map<string, EventGroup>();
  const result: EventGroup[] = [];
  for (const event of events) {
    // Events after an admin command are never grouped with events before it.
    if (event.kind === "order.started") open.clear();
    const key = event.order ? `${event.id}` : `${event.kind} ${event.region}`;
    const line = open.get(key);
    if (line && belongs(event, line)) line.all.push(event);
    else {
      const next = { first: event, all: [event] };
      open.set(key, next);
      result.push(next);
    }
  }
  return result.reverse();
}

/** Returns whether the event joins the line. A repeat from the same node is a new occurrence. */
function belongs(event: MeshEvent, { first, all }: EventGroup): boolean {
  const isRepeat = all.some(({ node, text }) => node === event.node && text === event.text);
  return event.at_ms - first.at_ms < GROUP_WINDOW_MS && !isRepeat;
}

export function summary({ first, all }: EventGroup): string {
  const distinct = new Set(all.map((event) => event.shard ?? event.text)).size;
  const [family, action = ""] = first.kind.split(".");
  if (distinct === 1) return first.text;
  const shards = `${plural(distinct, "shard")} of ${first.region}`;
  const regions = [...new Set(all.map(({ node }) => node.split("/")[0]))].join(", ");
  switch (family) {
    case "shard":
      return `${shards} ${action.replace("-", " ")} in ${regions}`;
    case "salvage":
      return `salvage of ${shards} is ${action}`;
    case "node":
      return `${distinct} nodes of ${first.region} are ${action}`;
    case "link":
      return `${distinct} links to ${first.region} are ${action}`;
    case "ack":
      return longestPause(all)?.text ?? first.text;
    default:
      return `${first.text}, and ${distinct - 1} more`;
  }
}

function longestPause(events: MeshEvent[]): MeshEvent | undefined {
  const pauses = events.filter(({ kind }) => kind === "ack.paused");
  return pauses.sort((a, b) => (b.waited_ms ?? 0) - (a.waited_ms ?? 0))[0];
}

export interface Incident {
  region?: string;
  atMs: number;
  /** The phases that were observed. */
  phases: { name: "Detection" | "Takeover" | "Pause"; fromMs: number; toMs: number }[];
}

/**
 * Returns the most recent region outage. The detection phase exists only for a simulated failure,
 * because only then is the time of the fault known.
 */
export function lastIncident(digest: EventGroup[]): Incident | undefined {
  const lost = digest.find(({ first }) => first.kind === "region.lost")?.first;
  if (!lost) return undefined;
  const related = eventsAround(lost, digest);
  // A takeover starts when the cores are detected as down, which may be before the last edge is.
  const nodeDown = related.find(
    (it) => it.kind === "node.down" && lost.at_ms - it.at_ms < GROUP_WINDOW_MS,
  );
  const { region, at_ms: atMs } = nodeDown ?? lost;
  const phases: Incident["phases"] = [];
  const kill = related.find((it) => it.kind === "order.started" && it.text.startsWith("kill "));
  if (kill && kill.at_ms < atMs) phases.push({ name: "Detection", fromMs: kill.at_ms, toMs: atMs });
  const after = related.filter(({ at_ms }) => at_ms >= atMs);
  const claim = after.findLast(({ kind }) => kind === "shard.claimed");
  if (claim) phases.push({ name: "Takeover", fromMs: atMs, toMs: claim.at_ms });
  const pause = longestPause(after);
  if (pause?.waited_ms) {
    phases.push({ name: "Pause", fromMs: pause.at_ms - pause.waited_ms, toMs: pause.at_ms });
  }
  return { region, atMs, phases };
}

/**
 * Returns the region's events around the outage, bounded on both sides by a recovery or failover.
 */
function eventsAround(lost: MeshEvent, digest: EventGroup[]): MeshEvent[] {
  const inRegion = digest.filter(({ first }) => first.region === lost.region);
  const boundaries = inRegion
    .filter(({ first }) => ["region.returned", "failover.decided"].includes(first.kind))
    .map(({ first }) => first.at_ms);
  const from = Math.max(lost.at_ms - INCIDENT_MS, ...boundaries.filter((at) => at < lost.at_ms));
  const to = Math.min(lost.at_ms + INCIDENT_MS, ...boundaries.filter((at) => at > lost.at_ms));
  const related = inRegion
    .flatMap(({ all }) => all)
    .filter(({ at_ms }) => at_ms > from && at_ms < to);
  return related.sort((a, b) => a.at_ms - b.at_ms);
}
