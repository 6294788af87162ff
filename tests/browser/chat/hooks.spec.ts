import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { Http } from "@hearth/client";
import { expect } from "@playwright/test";
import { test } from "./support/stage.ts";

test("an admin creates hooks and a bot, and a hook's message is labelled as such", async ({
  chat,
}) => {
  const received: string[] = [];
  const receiver = createServer(async (request, response) => {
    received.push(await text(request).catch(String));
    response.end();
  });
  await once(receiver.listen(0, "127.0.0.1").unref(), "listening");
  const user = chat.user("plumber");
  const tab = await chat.signIn(user, await user.createGroup("Builds", []), { admin: true });
  const create = async (field: string, value: string, view = tab.dialog) => {
    await view.getByLabel(field).fill(value);
    await tab.press("Create");
    await expect(view.locator(".entry")).toContainText(value);
    return view.locator("input[readonly]").inputValue();
  };

  await tab.press("Details", "Webhooks");
  const url = await create("Name", "Nightly");
  await tab.checkWideAndNarrow("incoming hooks");
  await tab.press("Outgoing");
  const { port } = receiver.address() as AddressInfo;
  expect(await create("URL", `http://127.0.0.1:${port}/`)).toMatch(/^whsec_/);
  await tab.press("Done", "Test");
  await expect(tab.dialog).toContainText("Delivered (200)");
  await tab.checkWideAndNarrow("outgoing hooks");
  await tab.press("Close");

  const post = async () => (await tab.page.request.post(url, { data: { body: "All green" } })).ok();
  expect(await post()).toBe(true);
  await expect(tab.message("All green").locator(".sender > *")).toHaveText(["Nightly", "Bot"]);
  await expect.poll(() => received.join()).toContain("All green");
  await tab.checkView("bot mark");
  await tab.press("Webhooks", "Delete", "Confirm");
  await expect.poll(post).toBe(false);

  await tab.press("Close");
  await tab.administer("Bots and webhooks");
  const token = await create("Name", "Echo", tab.main);
  await tab.checkWideAndNarrow("admin bots");
  const bot = new Http({ edges: [user.edge], token: () => token });
  await expect(async () => expect((await bot.get("/v1/users/me")).bot).toBe(true)).toPass();
  receiver.close();
});
