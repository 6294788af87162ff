import { expect, test } from "vitest";
import { Activity } from "./activity.ts";

/** Returns the ranges of `ver` that are read around consecutive messages with these versions. */
async function ranges(vers: number[]): Promise<string[]> {
  const read: string[] = [];
  const activity = new Activity(async ({ after_ver, limit }) => {
    read.push(`${after_ver + 1}-${after_ver + limit}`);
    return { changes: [], ver: after_ver + limit, has_more: true };
  }, "ann");
  await activity.load(
    vers.map((ver, seq) => ({ seq, ver })),
    3,
  );
  return read;
}

test("changes are read only where something other than a message happened", async () => {
  expect(await ranges([5, 6, 7])).toEqual([]);
  expect(await ranges([5, 6, 9, 10, 12, 13])).toEqual(["7-12"]);
});

test("a flood of reactions costs a bounded number of requests", async () => {
  expect(await ranges([1, 9_000])).toEqual(["8801-9000", "8601-8800", "8401-8600"]);
});
