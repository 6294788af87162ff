// The state of the mesh as signals, fed by an event stream and, for the charts, by polling. A
// hidden tab sends no requests, so it puts no load on the mesh.

import { signal } from "@preact/signals";
import type { Command, Drill, Latency, Mesh, MeshEvent, Sample } from "./types.ts";

/** A relative URL, so that a proxy can serve the admin listener under a path prefix. */
export const API = "../v1";
const EVENTS_MAX = 4_096;
const COMMANDS_MAX = 128;
const POLL_MS = 2_000;
const RETRY_MS = 2_000;
/**
 * Idle timeout of the stream. A patch arrives every second, so a silent stream is dead even if its
 * socket is open.
 */
const IDLE_TIMEOUT_MS = 8_000;

export const mesh = signal<Mesh | undefined>(undefined);
export const isLive = signal(false);
/** True from when the tab is hidden until the next response or failure. */
export const isPaused = signal(false);
export const events = signal<MeshEvent[]>([]);
export const commands = signal<Command[]>([]);
export const history = signal<Sample[]>([]);
export const latency = signal<Latency[]>([]);
export const drill = signal<Drill | null>(null);
export const windowS = signal(300);

type List =
  | "regions"
  | "nodes"
  | "links"
  | "shards"
  | "followers"
  | "zones"
  | "tenants"
  | "store"
  | "services";
type Patch = { at_ms: number } & { [L in List]?: Record<string, Mesh[L][number] | null> };

let source: EventSource | undefined;
let watchdog: number | undefined;

export function subscribe(): void {
  document.addEventListener("visibilitychange", connect);
  connect();
  void poll();
}

function connect(): void {
  source?.close();
  clearTimeout(watchdog);
  isPaused.value ||= document.hidden;
  if (document.hidden) return;
  source = new EventSource(`${API}/mesh/stream`);
  source.onerror = retry;
  watchdog = window.setTimeout(retry, IDLE_TIMEOUT_MS);
  on<Mesh>("snapshot", (snapshot) => {
    // After a snapshot, the server resends all events and admin commands.
    events.value = [];
    commands.value = [];
    publish(snapshot);
  });
  on<Patch>("patch", (patch) => mesh.value && publish(patched(mesh.value, patch)));
  on<MeshEvent>("event", queueEvent);
  on<Command>("order", (command) => {
    const all = [command, ...commands.value.filter(({ id }) => id !== command.id)];
    commands.value = all.sort((a, b) => b.id - a.id).slice(0, COMMANDS_MAX);
  });
}

function on<T>(name: string, handler: (data: T) => void): void {
  source?.addEventListener(name, ({ data }) => handler(JSON.parse(data)));
}

function retry(): void {
  isLive.value = false;
  isPaused.value = false;
  source?.close();
  clearTimeout(watchdog);
  watchdog = window.setTimeout(connect, RETRY_MS);
}

function publish(snapshot: Mesh): void {
  mesh.value = snapshot;
  isLive.value = true;
  isPaused.value = false;
  clearTimeout(watchdog);
  watchdog = window.setTimeout(retry, IDLE_TIMEOUT_MS);
}

const pendingEvents: MeshEvent[] = [];

/** Batches events for rendering, because hundreds can arrive at once. */
function queueEvent(event: MeshEvent): void {
  if (pendingEvents.push(event) > 1) return;
  setTimeout(() => {
    const all = [...events.value, ...pendingEvents.splice(0)];
    events.value = trimmed(all).sort((a, b) => a.at_ms - b.at_ms || a.id - b.id);
  }, 50);
}

/**
 * Caps the list by dropping the oldest events of the node with the most, so that one node cannot
 * displace the events of another.
 */
function trimmed(all: MeshEvent[]): MeshEvent[] {
  const counts = new Map<string, number>();
  const ranked = all.reverse().map((event) => {
    const newer = counts.get(event.node) ?? 0;
    counts.set(event.node, newer + 1);
    return { event, newer };
  });
  ranked.sort((a, b) => a.newer - b.newer);
  return ranked.slice(0, EVENTS_MAX).map(({ event }) => event);
}

function patched(before: Mesh, patch: Patch): Mesh {
  return {
    ...before,
    at_ms: patch.at_ms,
    regions: merged(before.regions, patch.regions, (it) => it.name),
    nodes: merged(before.nodes, patch.nodes, (it) => it.node),
    links: merged(before.links, patch.links, (it) => `${it.from} ${it.to}`),
    shards: merged(before.shards, patch.shards, (it) => it.shard),
    followers: merged(before.followers, patch.followers, (it) => `${it.shard} ${it.node}`),
    zones: merged(before.zones, patch.zones, (it) => it.name),
    tenants: merged(before.tenants, patch.tenants, (it) => it.name),
    store: merged(before.store, patch.store, (it) => it.region),
    services: merged(before.services, patch.services, (it) => `${it.name} ${it.region}`),
  };
}

function merged<T>(
  list: T[],
  changes: Record<string, T | null> | undefined,
  key: (it: T) => string,
) {
  const all = new Map([
    ...list.map((it) => [key(it), it] as const),
    ...Object.entries(changes ?? {}),
  ]);
  return [...all.values()].filter((it) => it !== null);
}

async function poll(): Promise<void> {
  if (!document.hidden) await Promise.all([loadTraffic(), loadDrill()]);
  setTimeout(poll, POLL_MS);
}

async function loadDrill(): Promise<void> {
  const before = drill.value;
  const response = await fetchJson("drill", { drill: before });
  // The response to a start or stop that arrived meanwhile is more recent.
  if (drill.value === before) drill.value = response.drill;
}

export async function loadTraffic(): Promise<void> {
  history.value = await fetchJson(`mesh/history?window_s=${windowS.value}`, history.value);
  latency.value = await fetchJson("mesh/latency", latency.value);
}

/**
 * Fetches JSON, and returns `last` on failure. The stream's status already shows that the node is
 * unreachable.
 */
function fetchJson<T>(path: string, last: T): Promise<T> {
  return fetch(`${API}/${path}`, { signal: AbortSignal.timeout(IDLE_TIMEOUT_MS) })
    .then((response) => (response.ok ? response.json() : last))
    .catch(() => last);
}
