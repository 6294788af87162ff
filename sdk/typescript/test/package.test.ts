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
  ["the client", false, 18_000],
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

test("the client with its state and hooks stays within its size budget", () => {
  const files = ["index.js", "client.js", "fallback.js", "state/index.js", "react/index.js"];
  const urls = [
    ...files.map((name) => new URL(name, DIST)),
    require.resolve("@preact/signals-core"),
  ];
  const minified = urls.map((url) => minifySync("a.js", readFileSync(url, "utf8")).code);
  const bytes = minified.reduce((sum, code) => sum + gzipSync(code).length, 0);
  console.info(`with state and hooks: ${bytes} bytes`);
  expect(bytes).toBeLessThanOrEqual(40_000);
});

const hooks = require("@hearth/client/react");
const View = () =>
  [
    hooks.useUnreadCount(),
    hooks.useConnection().phase,
    hooks.useConversation("c").isLoading,
  ].join();

test("a server renders the hooks' empty state, and does not connect", () => {
  const { createElement } = require("react");
  const props = { user: "ann", connect: expect.unreachable };
  const page = createElement(hooks.ChatProvider, props, createElement(View));
  expect(require("react-dom/server").renderToString(page)).toBe("0,connecting,true");
});

test("the CommonJS build finds the WebAssembly module", async () => {
  const { attachment } = await require("@hearth/client/mls").encryptFile(new File(["abc"], "a"));
  expect(attachment.bytes).toBe(3);
});

test("the CommonJS build has the same exports, and the package has one dependency", () => {
  expect(Object.keys(require("@hearth/client")).sort()).toEqual(Object.keys(source).sort());
  expect(require("@hearth/client/indexeddb")).toHaveProperty("IndexedDbStore");
  expect(Object.keys(require("../package.json").dependencies)).toEqual(["@preact/signals-core"]);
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
