import { expect, test } from "vitest";
import { Rotation } from "../src/core/rotation.ts";

const BACKOFF = { backoffMinMs: 100, backoffMaxMs: 500 };

test("suggestions come first and the edge just left comes last, for one round", () => {
  const rotation = new Rotation(BACKOFF);
  rotation.avoid("a", ["x", "c", "a"]);
  expect([...rotation.round([..."abc"])]).toEqual([..."xcba"]);
  expect([...rotation.round([..."abc"])]).toEqual([..."abc"]);
});

test("a round ends although two edges suggest each other", () => {
  const [rotation, tried] = [new Rotation(BACKOFF), [] as string[]];
  for (const edge of rotation.round(["a"])) {
    if (tried.push(edge) < 9) rotation.avoid(edge, [..."ab"]);
  }
  expect(tried).toEqual([..."ab"]);
});

test("the delay doubles up to its limit, and resets after a successful session", () => {
  const rotation = new Rotation(BACKOFF);
  expect([1, 1, 1, 1, 0.5].map((random) => rotation.nextBackoff(random))).toEqual([
    100, 200, 400, 500, 250,
  ]);
  rotation.resetBackoff();
  expect(rotation.nextBackoff(1)).toBe(100);
});

test("an edge with TLS cannot redirect to one without TLS", () => {
  const rotation = new Rotation({ backoffMinMs: 1, backoffMaxMs: 1 });
  rotation.avoid("https://a", ["http://b", "https://c"]);
  expect([...rotation.round([])]).toEqual(["https://c"]);
});
