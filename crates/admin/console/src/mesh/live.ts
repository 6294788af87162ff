// The mesh as signals: a stream for its state, and a poll for the charts. A hidden tab asks for
// nothing, so it costs the mesh nothing.

import { signal } from "@preact/signals";
import type { Latency, Mesh, MeshEvent, Order, Second } from "./types.ts";

/** Relative, so that a proxy may put the listener under a path. */
export const API = "../v1";
const EVENTS_MAX = 4_096;
const ORDERS_MAX = 128;
const POLL_MS = 2_000;
const RETRY_MS = 2_000;
/** A patch comes each second. A stream without any is dead, even if its socket is open. */
const SILENCE_MS = 8_000;

export const mesh = signal<Mesh | undefined>(undefined);
export const isLive = signal(false);
/** True from the moment that the tab hides until the next answer, or failure. */
export const isPaused = signal(false);
export const events = signal<MeshEvent[]>([]);
export const orders = signal<Order[]>([]);
export const history = signal<Second[]>([]);
export const latency = signal<Latency[]>([]);
export const windowS = signal(300);

type List = "regions" | "nodes" | "links" | "shards" | "followers";
type Patch = { at_ms: number } & { [L in List]?: Record<string, Mesh[L][number] | null> };

let source: EventSource | undefined;
let watchdog: number | undefined;

export function follow(): void {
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
  watchdog = window.setTimeout(retry, SILENCE_MS);
  on<Mesh>("snapshot", (snapshot) => {
    // Events and orders follow from their beginning.
    events.value = [];
    orders.value = [];
    show(snapshot);
  });
  on<Patch>("patch", (patch) => mesh.value && show(patched(mesh.value, patch)));
  on<MeshEvent>("event", gather);
  on<Order>("order", (order) => {
    const all = [order, ...orders.value.filter(({ id }) => id !== order.id)];
    orders.value = all.sort((a, b) => b.id - a.id).slice(0, ORDERS_MAX);
  });
}

function on<T>(name: string, take: (data: T) => void): void {
  source?.addEventListener(name, ({ data }) => take(JSON.parse(data)));
}

function retry(): void {
  isLive.value = false;
  isPaused.value = false;
  source?.close();
  clearTimeout(watchdog);
  watchdog = window.setTimeout(connect, RETRY_MS);
}

function show(now: Mesh): void {
  mesh.value = now;
  isLive.value = true;
  isPaused.value = false;
  clearTimeout(watchdog);
  watchdog = window.setTimeout(retry, SILENCE_MS);
}

const arrived: MeshEvent[] = [];

/** Events come by the hundred. They are drawn together. */
function gather(event: MeshEvent): void {
  if (arrived.push(event) > 1) return;
  setTimeout(() => {
    const all = [...events.value, ...arrived.splice(0)];
    events.value = trimmed(all).sort((a, b) => a.at_ms - b.at_ms || a.id - b.id);
  }, 50);
}

/** The node with the most events loses its oldest first, so none pushes out those of another. */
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
  if (!document.hidden) await loadTraffic();
  setTimeout(poll, POLL_MS);
}

export async function loadTraffic(): Promise<void> {
  history.value = await read(`history?window_s=${windowS.value}`, history.value);
  latency.value = await read("latency", latency.value);
}

/** A failure keeps the last figures. The stream tells the operator that the node is away. */
function read<T>(path: string, last: T): Promise<T> {
  return fetch(`${API}/mesh/${path}`, { signal: AbortSignal.timeout(SILENCE_MS) })
    .then((answer) => (answer.ok ? answer.json() : last))
    .catch(() => last);
}
