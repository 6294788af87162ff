/** Tests the built package. Run `npm run build` first. */

import { readdirSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { gzipSync } from "node:zlib";
import { minifySync } from "vite";
import { expect, test } from "vitest";
import * as source from "../src/index.ts";

const BUDGET_BYTES = 15_000;
const DIST = new URL("../dist/", import.meta.url);
const require = createRequire(import.meta.url);

test("all modules together, minified and gzipped, stay within the size budget", () => {
  const modules = readdirSync(DIST).filter((name) => name.endsWith(".js"));
  expect(modules).toEqual(expect.arrayContaining(["index.js", "indexeddb.js"]));
  let bytes = 0;
  for (const name of modules) {
    const { code, errors } = minifySync(name, readFileSync(new URL(name, DIST), "utf8"));
    expect(errors).toEqual([]);
    bytes += gzipSync(code).length;
  }
  console.info(`@hearth/client: ${bytes} bytes`);
  expect(bytes).toBeLessThanOrEqual(BUDGET_BYTES);
});

test("the CommonJS build has the same exports, and the package has no dependencies", () => {
  expect(Object.keys(require("@hearth/client")).sort()).toEqual(Object.keys(source).sort());
  expect(require("@hearth/client/indexeddb")).toHaveProperty("IndexedDbStore");
  expect(require("../package.json")).not.toHaveProperty("dependencies");
});
