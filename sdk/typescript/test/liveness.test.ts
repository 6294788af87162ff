import { expect, test } from "vitest";
import { Liveness } from "../src/core/liveness.ts";

const start = () =>
  new Liveness({ heartbeatMs: 20_000, silenceMaxMs: 8_000, stallMaxMs: 10_000 }, 0);
const next = (liveness: Liveness) =>
  `${liveness.nextDeadline()} ${liveness.due(liveness.nextDeadline())}`;

test("an idle edge is lost after two silent heartbeats", () => {
  const liveness = start();
  expect([next(liveness), next(liveness)]).toEqual(["20000 ping", "40000 lost"]);
});

test("an edge with an outstanding response is considered lost sooner", () => {
  const liveness = start();
  liveness.setAwaiting({ ack: false, sync: true }, 1_000);
  expect([next(liveness), next(liveness)]).toEqual(["5000 ping", "9000 lost"]);
});

test("the client leaves an edge that responds to pings but acknowledges nothing", () => {
  const liveness = start();
  liveness.setAwaiting({ ack: true, sync: false }, 0);
  expect(next(liveness)).toBe("4000 ping");
  liveness.onFrame();
  expect(next(liveness)).toBe("10000 stalled");
});

test("a tab that slept for an hour pings first, and waits five seconds", () => {
  const liveness = start();
  liveness.probe(3_600_000);
  expect([next(liveness), next(liveness)]).toEqual(["3600000 ping", "3605000 lost"]);
});
