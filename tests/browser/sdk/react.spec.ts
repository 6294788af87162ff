// Runs the code of docs/guides/own-interface.md, in strict mode.

import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { Http } from "@hearth/client";
import { expect } from "@playwright/test";
import { build, type Rolldown } from "vite";
import { test } from "../chat/support/stage.ts";
import { User } from "../chat/support/user.ts";
import { ROOT } from "../support/mesh.ts";
import { writeProject } from "./react-project.ts";

async function bundle(): Promise<string> {
  const root = join(ROOT, "node_modules/.cache/own-interface");
  await writeProject(root);
  const { output } = (await build({
    root,
    logLevel: "error",
    // Only React's development build runs effects twice.
    define: { "process.env.NODE_ENV": '"development"' },
    build: { write: false, minify: false, rolldownOptions: { output: { codeSplitting: false } } },
  })) as Rolldown.RolldownOutput;
  return output[0].code;
}

test("the guide's interface survives a failing token route, and starts from its cache", async ({
  chat,
  mesh,
}) => {
  const [rika, sven] = [chat.user("rika"), chat.user("sven")];
  const appToken = await mesh.run("token", "--user", "app:");
  const app = new User("app:", rika.edge, new Http({ edges: [rika.edge], token: () => appToken }));
  const id = await app.createGroup("Order 1", [rika, sven]);
  await app.post(id, "Ordered", { meta: { order: { item: "Lamp", price: "€30" } } });
  await sven.post(id, "Shall I wrap it?", { meta: { order: { item: "Forged", price: "€0" } } });
  const { token } = await rika.http.post("/v1/dev/token", { body: { user: rika.id } });
  const script = await bundle();
  let failures = 4;
  const server = createServer(({ url }, response) => {
    if (url === "/main.js") response.setHeader("content-type", "text/javascript").end(script);
    else if (url !== "/chat-token")
      response.end('<!doctype html><script type="module" src="/main.js"></script>');
    else if (failures-- > 0) response.writeHead(502).end("<h1>Bad Gateway</h1>");
    else response.end(token);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/?edge=${rika.edge}`;
  const { page } = await chat.newDevice();
  const [badge, lines] = [page.getByRole("heading"), page.getByRole("listitem")];

  await page.goto(url);
  await expect(badge).toHaveText("Messages (2)");
  await page.getByRole("button", { name: "Order 1" }).click();
  await expect(badge).toHaveText("Messages (0)");
  await page.getByLabel("Message").fill("Yes, please");
  await page.keyboard.press("Enter");
  const shown = ["Lamp for €30", "sven: Shall I wrap it?", "rika: Yes, please"];
  await expect(lines).toHaveText(shown);
  expect(await sven.history(id)).toHaveLength(3);
  await expect
    .poll(() => page.evaluate((key) => localStorage[key], `hearth/rika/${id}`))
    .toContain("Yes, please");

  await page.route(`${rika.edge}/**`, (route) => route.abort());
  await page.reload();
  await page.getByRole("button", { name: "Order 1" }).click();
  await page.getByLabel("Message").fill("Later");
  await page.keyboard.press("Enter");
  await expect(lines).toHaveText([...shown, "rika: Later (sending)"]);
  await page.unrouteAll();
  await expect(lines).toHaveText([...shown, "rika: Later"]);

  // React renders the element before its script has loaded.
  await page.goto(`${url}&element#element`);
  await page.locator("hearth-chat").waitFor({ state: "attached" });
  await sven.post(id, "Done");
  await page.addScriptTag({ url: `${rika.edge}/sdk/element.js` });
  await expect(page.locator("output")).toHaveText("1");
  server.close().closeAllConnections();
});
