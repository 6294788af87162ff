// Tests the page's download size and startup. Timings are printed, never
// asserted.

import { readdirSync, readFileSync } from "node:fs";
import { basename, join } from "node:path";
import { gzipSync } from "node:zlib";
import { expect, type Page } from "@playwright/test";
import { ROOT } from "../support/mesh.ts";
import { test } from "./support/stage.ts";

const DIST = join(ROOT, "edge/web/dist");
/** Emoji names, grammars and look-alike letters, which load on first use. */
const DATA = /emoji-\w+\.js|highlight|unhomoglyph/;
const CORE = "assets/core.wasm";
/** Removes the location from a file before it is encrypted, and loads on first use. */
const METADATA = "assets/metadata.wasm";
/** Lighthouse's "slow 4G". */
const SLOW = {
  offline: false,
  latency: 150,
  downloadThroughput: 200_000,
  uploadThroughput: 93_750,
};

test("the page stays within its size budgets, is installable, and renders from its cache", async ({
  chat,
}) => {
  const user = chat.user("zoe");
  await user.post(await user.createGroup("Porch", []), "Good morning");
  const zoe = await chat.newDevice();
  const { page } = zoe;
  const loaded = new Set<string>();
  page.on("request", (request) => loaded.add(basename(request.url())));
  const devtools = await page.context().newCDPSession(page);
  await devtools.send("Network.enable");
  await devtools.send("Network.emulateNetworkConditions", SLOW);
  await page.goto(`${user.edge}/#/login/zoe`);
  console.log(`first paint over slow 4G: ${await firstPaintMs(page)} ms`);
  await devtools.detach();
  expect(loaded).not.toContain(basename(CORE));
  const [core] = await Promise.all([page.waitForResponse(/\.wasm$/), zoe.press("Sign in")]);
  expect(core.headers()).toMatchObject({
    "content-type": "application/wasm",
    "content-encoding": "gzip",
  });
  await zoe.inboxRow("Porch").click();
  await zoe.waitUntilCached("Good morning");

  const files = readdirSync(DIST, { recursive: true, encoding: "utf8" }).filter(
    (name) => name.includes(".") && !name.endsWith(".wasm"),
  );
  const first = files.filter((name) => loaded.has(basename(name)));
  console.log(`gzip: first load ${gzipBytes(first)} bytes, all ${gzipBytes(files)} bytes`);
  console.log(`gzip: encryption core ${gzipBytes([CORE])} bytes`);
  expect(gzipBytes([CORE])).toBeLessThanOrEqual(450_000);
  expect(gzipBytes([METADATA])).toBeLessThanOrEqual(70_000);
  expect(loaded).not.toContain(basename(METADATA));
  expect(first).toContain("assets/index.js");
  expect(gzipBytes(first)).toBeLessThanOrEqual(130_000);
  expect(gzipBytes(files.filter((name) => !DATA.test(name)))).toBeLessThanOrEqual(250_000);
  expect(gzipBytes(files.filter((name) => DATA.test(name)))).toBeLessThanOrEqual(220_000);

  const manifest = await (await page.context().newCDPSession(page)).send("Page.getAppManifest");
  expect(manifest.errors).toEqual([]);
  await expect(
    await page.request.get(
      new URL(JSON.parse(manifest.data ?? "").icons[0].src, manifest.url).href,
    ),
  ).toBeOK();

  await page.context().setOffline(true);
  await page.reload();
  console.log(`first paint from the cache: ${await firstPaintMs(page)} ms`);
  await expect(zoe.bodies).toHaveText(["Good morning"]);
});

function gzipBytes(files: string[]): number {
  return files.reduce((sum, name) => sum + gzipSync(readFileSync(join(DIST, name))).length, 0);
}

async function firstPaintMs(page: Page): Promise<number> {
  const paint = await page.waitForFunction(
    () => performance.getEntriesByName("first-contentful-paint")[0]?.startTime,
  );
  return Math.round(Number(await paint.jsonValue()));
}
