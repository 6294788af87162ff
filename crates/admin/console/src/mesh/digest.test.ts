import { expect, test } from "vitest";
import { groupEvents, lastIncident, summary } from "./digest.ts";
import type { MeshEvent } from "./types.ts";

function eventAt(at_ms: number, kind: string, overrides: Partial<MeshEvent> = {}): MeshEvent {
  return { id: at_ms, at_ms, kind, node: "us/core/1", region: "eu", text: kind, ...overrides };
}

test("reports of one outage share a line, and a second outage starts a new line", () => {
  const digest = groupEvents([
    eventAt(1, "region.lost"),
    eventAt(2, "region.lost", { node: "ap/core/1" }),
    eventAt(3, "region.returned"),
    eventAt(4, "region.lost"),
  ]);
  expect(digest.map(({ all }) => all.map(({ id }) => id))).toEqual([[4], [3], [1, 2]]);
});

test("an incident excludes events of other regions and events after the recovery", () => {
  const digest = groupEvents([
    eventAt(1_000, "order.started", { order: 1, text: "kill eu: ordered" }),
    eventAt(4_000, "region.lost"),
    eventAt(4_100, "shard.claimed", { shard: "a", text: "a" }),
    eventAt(4_300, "shard.claimed", { shard: "b", text: "b" }),
    eventAt(4_500, "ack.paused", { waited_ms: 3_400 }),
    eventAt(5_000, "shard.claimed", { region: "ap" }),
    eventAt(20_000, "region.returned"),
    eventAt(21_000, "shard.claimed"),
  ]);
  expect(digest.map(summary)).toContain("2 shards of eu claimed in us");
  expect(lastIncident(digest)?.phases).toEqual([
    { name: "Detection", fromMs: 1_000, toMs: 4_000 },
    { name: "Takeover", fromMs: 4_000, toMs: 4_300 },
    { name: "Pause", fromMs: 1_100, toMs: 4_500 },
  ]);
});
