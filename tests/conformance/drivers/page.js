// The driver for a page in Chromium, with the outbox in IndexedDB. The page has its own origin, so
// every request to an edge is subject to CORS.

import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import { chromium } from "@playwright/test";

const MODULES = {
  "/client.js": "../../../edge/web/dist/sdk/hearth.js",
  "/commands.js": "./commands.js",
};

const PAGE = `<!doctype html><script type="module">
  import { Client, IndexedDbStore } from "/client.js";
  import { driver } from "/commands.js";
  const report = (event) => writeLine(JSON.stringify(structuredClone(event)));
  window.run = driver({ Client, storeOf: (user) => new IndexedDbStore(user), report });
  report({ event: "started" });
</script>`;

const server = createServer(({ url }, response) => {
  const module = MODULES[url];
  response.setHeader("content-type", module ? "text/javascript" : "text/html");
  response.end(module ? readFileSync(new URL(import.meta.resolve(module))) : PAGE);
});
await once(server.listen(0, "127.0.0.1"), "listening");

const browser = await chromium.launch({
  executablePath: process.env.HEARTH_CHROMIUM,
  args: ["--disable-gpu", "--disable-quic"],
});
const page = await browser.newPage();
// The runner enforces the timeout.
page.setDefaultTimeout(0);
page.on("pageerror", (error) => {
  throw error;
});
await page.exposeFunction("writeLine", console.log);
await page.goto(`http://127.0.0.1:${server.address().port}/`);

for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  if (command.do === "reload") await page.reload();
  else await page.evaluate((input) => window.run(input), command);
}
await browser.close();
process.exit();
