import { expect, test } from "vitest";
import { Liveness } from "../src/core/liveness.ts";

const start = () =>
  new Liveness({ heartbeatMs: 20_000, silenceMaxMs: 8_000, stallMaxMs: 10_000 }, 0);
const next = (liveness: Liveness) =>
  `${liveness.nextDeadline()} ${liveness.due(liveness.nextDeadline())}`;
const nextThree = (liveness: Liveness) => [next(liveness), next(liveness), next(liveness)];

test("an idle edge is lost after two silent heartbeats", () => {
  const liveness = start();
  expect(nextThree(liveness)).toEqual(["20000 ping", "20500 overdue", "40000 lost"]);
});

test("an edge with an outstanding response is considered lost sooner", () => {
  const liveness = start();
  liveness.setAwaiting({ ack: false, sync: true }, 1_000);
  expect(nextThree(liveness)).toEqual(["1500 ping", "2000 overdue", "9000 lost"]);
});

test("the client leaves an edge that responds to pings but acknowledges nothing", () => {
  const liveness = start();
  liveness.setAwaiting({ ack: true, sync: false }, 0);
  expect(next(liveness)).toBe("500 ping");
  liveness.onFrame(510);
  expect(next(liveness)).toBe("10000 stalled");
});

test("a tab that slept for an hour pings first, and waits five seconds", () => {
  const liveness = start();
  liveness.probe(3_600_000);
  expect(nextThree(liveness)).toEqual(["3600000 ping", "3600500 overdue", "3605000 lost"]);
});
