// Tests the page on restrictive networks, across upgrades, and at the development login.

import { expect } from "@playwright/test";
import { test } from "./support/stage.ts";

for (const transport of ["events", "poll"]) {
  test(`the page works over /v1/${transport} when WebSockets are blocked`, async ({ chat }) => {
    const [host, guest] = [chat.user(`una-${transport}`), chat.user(`vic-${transport}`)];
    const id = await host.openDirect(guest);
    // The guest shares their presence only after writing in the conversation.
    await guest.post(id, "Hello");
    const [una, vic] = [await chat.newDevice(), await chat.signIn(guest, id)];
    await una.page.routeWebSocket(/stream/, (socket) => socket.close());
    if (transport === "poll") {
      await una.page.route("**/v1/events?*", (route) => route.fulfill({ status: 403 }));
    }
    await una.page.goto(`${host.edge}/#/c/${id}`);
    await una.page.getByLabel("Your name").fill(host.id);
    await Promise.all([una.page.waitForResponse(`**/v1/${transport}?*`), una.press("Sign in")]);
    for (const tab of [una, vic]) await expect(tab.header).toContainText("Online");
    await una.sendMessage("Through the wall");
    await expect(una.message("wall")).toContainText("Read by");
    await vic.sendMessage("And back");
    await expect(una.bodies).toHaveText(["Hello", "Through the wall", "And back"]);
    await expect(vic.message("back")).toContainText("Read by");
  });
}

test("the page offers a reload when its edge serves a new build", async ({ chat }) => {
  const wes = await chat.signIn(chat.user("wes"));
  await expect(wes.button("Reload")).toBeHidden();
  await wes.page.route("**/index.html", async (route) => {
    const html = await (await route.fetch()).text();
    await route.fulfill({ body: html.replaceAll(/\/a\/\w+/g, "/a/0") });
  });
  await wes.page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));
  await expect(wes.page.getByRole("alert")).toContainText("A new version");
  await wes.checkWideAndNarrow("upgrade");
  await Promise.all([wes.page.waitForEvent("load"), wes.press("Reload")]);
  await wes.page.unrouteAll({ behavior: "ignoreErrors" });
});

test("the page offers a reload when a chunk has vanished", async ({ chat }) => {
  const xia = await chat.newDevice();
  await xia.page.context().route("**/a/*/search.js", (route) => route.fulfill({ status: 404 }));
  await xia.page.goto(`${chat.user("xia").edge}/#/login/xia`);
  await xia.press("Sign in");
  await xia.page.getByRole("button", { name: /^Search/ }).click();
  await expect(xia.button("Reload")).toBeVisible();
});

test("the development login signs in to the chosen tenant, at an edge of its zone", async ({
  chat,
}) => {
  const user = chat.user("yan", "us-east");
  const yan = await chat.newDevice();
  await yan.page.goto(`${user.edge}/#/login/yan`);
  await yan.page.getByLabel("Tenant").selectOption("demo-eu");
  await yan.checkWideAndNarrow("tenant");
  await yan.press("Sign in");
  await expect(yan.connection).toContainText("eu-west");
  await yan.page.reload();
  await expect(yan.connection).toContainText("eu-west");
});

test("a page of another origin imports the SDK from an edge", async ({ chat, mesh }) => {
  const { page } = await chat.newDevice();
  const { edge, admin } = mesh.region("eu-west");
  await page.goto(`${admin}/healthz`);
  const transport = await page.evaluate(async (edge) => {
    const { Client, Http } = await import(`${edge}/sdk/hearth.js`);
    const edges = [edge];
    const { token } = await new Http({ edges }).post("/v1/dev/token", { body: { user: "zed" } });
    const client = new Client({ edges, token: () => token, transports: ["sse"] });
    await client.ready();
    return client.state.transport;
  }, edge);
  expect(transport).toBe("sse");
});
