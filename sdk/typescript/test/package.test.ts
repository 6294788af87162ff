/** Tests the built package. Run `npm run build` first. */

import { existsSync, readdirSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { gzipSync } from "node:zlib";
import { minifySync } from "vite";
import { expect, test } from "vitest";
import * as source from "../src/index.ts";

const DIST = new URL("../dist/", import.meta.url);
const require = createRequire(import.meta.url);

test.each([
  ["the client", false, 17_000],
  ["the HTTP fallback", true, 4_000],
])("%s, minified and gzipped, stays within its size budget", (part, isLazy, budgetBytes) => {
  const modules = readdirSync(DIST).filter((name) => name.endsWith(".js"));
  expect(modules).toEqual(expect.arrayContaining(["index.js", "indexeddb.js", "fallback.js"]));
  let bytes = 0;
  for (const name of modules.filter((name) => (name === "fallback.js") === isLazy)) {
    const { code, errors } = minifySync(name, readFileSync(new URL(name, DIST), "utf8"));
    expect(errors).toEqual([]);
    bytes += gzipSync(code).length;
  }
  console.info(`${part}: ${bytes} bytes`);
  expect(bytes).toBeLessThanOrEqual(budgetBytes);
});

test("the MLS code is a separate entry point within its own size budget", () => {
  const read = (name: string) => readFileSync(new URL(name, DIST), "utf8");
  const bytes = gzipSync(minifySync("mls.js", read("mls/index.js")).code).length;
  console.info(`MLS: ${bytes} bytes`);
  expect(bytes).toBeLessThanOrEqual(10_000);
  expect(gzipSync(readFileSync(new URL("mls/core.wasm", DIST))).length).toBeLessThanOrEqual(
    450_000,
  );
  expect(read("index.js") + read("client.js")).not.toContain("mls/");
  const imports = (read("mls/link.js") + read("mls/link2.js")).match(/(?<=from ")[^"]+/g);
  expect(imports).toEqual(["./link2.js", "@hearth/client"]);
  expect(read("mls/link2.js")).not.toContain("WebAssembly");
  const { EncryptedClient } = require("@hearth/client/mls");
  expect(EncryptedClient.prototype).toBeInstanceOf(require("@hearth/client").Client);
});

test("the CommonJS build finds the WebAssembly module", async () => {
  const { attachment } = await require("@hearth/client/mls").encryptFile(new File(["abc"], "a"));
  expect(attachment.bytes).toBe(3);
});

test("the CommonJS build has the same exports, and the package has no dependencies", () => {
  expect(Object.keys(require("@hearth/client")).sort()).toEqual(Object.keys(source).sort());
  expect(require("@hearth/client/indexeddb")).toHaveProperty("IndexedDbStore");
  expect(require("../package.json")).not.toHaveProperty("dependencies");
});

test("the README links only to files in the package", () => {
  const readme = readFileSync(new URL("../README.md", DIST), "utf8");
  const links = [...readme.matchAll(/\]\(([^)#:]+)[)#]/g)].map(([, path = ""]) => path);
  expect(links).toContain("examples/bot.js");
  for (const path of links) {
    expect(require("../package.json").files).toContain(path.split("/")[0]);
    expect(existsSync(new URL(`../${path}`, DIST)), path).toBe(true);
  }
});

test("building the package installs neither Bun nor Deno", () => {
  const installed = Object.keys(require("../../../package-lock.json").packages);
  expect(installed.filter((path) => /node_modules\/(bun|deno)$/.test(path))).toEqual([]);
});
