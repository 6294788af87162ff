// A submitted message is sent once, or shown as not sent.

import { randomUUID } from "node:crypto";
import { expect } from "@playwright/test";
import { publishedDevice } from "./support/encryption.ts";
import { Tab } from "./support/tab.ts";
import { test } from "./support/team.ts";

function attach({ page }: Tab, name: string): Promise<void> {
  const file = { name, mimeType: "text/plain", buffer: Buffer.from(`This is ${name}`) };
  return page.locator("input[type=file]").last().setInputFiles(file);
}

async function openTab({ page }: Tab, url = page.url()): Promise<Tab> {
  const tab = new Tab(await page.context().newPage());
  await tab.page.goto(url);
  return tab;
}

for (const encryption of [undefined, "mls"] as const) {
  const kind = encryption ?? "plain";
  test(`${kind} messages with files outlast their tab and a removal`, async ({ chat }) => {
    const [user, owner] = [chat.user(`hiker-${kind}`), chat.user(`warden-${kind}`)];
    const first = await chat.signIn(user);
    await publishedDevice(user);
    const id = await user.createGroup("Trail", [], { encryption });
    const hut = await owner.createGroup("Hut", [user], { encryption });
    await first.inboxRow("Trail").click();
    await first.sendMessage("Start");
    await expect(first.message("Start")).toContainText("Saved");
    await first.waitUntilCached("Start");
    const context = first.page.context();
    await context.setOffline(true);
    await first.page.reload();
    await first.sendMessage("One");
    await attach(first, "map.txt");
    for (const text of ["Two", "Three"]) await first.sendMessage(text);
    await first.messageAction("Start", "Reply in thread");
    await attach(first, "route.txt");
    await first.page.getByRole("textbox", { name: "Reply in thread" }).press("Enter");
    await first.inboxRow("Hut").click();
    await first.sendMessage("Keep a bed\nfor me");
    await expect(first.connection).toHaveText("Offline · 5 messages wait");

    // A tab that is already open takes over, and so does one that opens later.
    const second = await openTab(first, `${user.edge}/#/c/${id}`);
    await expect(second.connection).toHaveText("Offline · 5 messages wait");
    await first.page.close();
    await expect(second.page.locator(".held")).toHaveText([/Two.*map/, /Three/, /route/]);
    await second.page.close();
    const removal = { path: { id: hut }, body: { remove: [user.id] } };
    await owner.http.post("/v1/groups/{id}/members", removal);
    await context.setOffline(false);
    const third = await openTab(second);
    await expect(third.bodies).toHaveText(["Start", "One", "Two", "Three"]);
    await expect(third.message("Two")).toContainText("map.txt");
    await expect(third.message("Start")).toContainText("1 reply");
    await expect(third.connection).toHaveText(/^Connected[^·]*$/);
    await expect(third.composer).toHaveValue("");
    expect(await user.history(id)).toHaveLength(5);
    expect(await third.storageNames()).not.toContain("held/");

    await third.page.getByRole("link", { name: "Not sent", exact: true }).click();
    await expect(third.page.locator(".failure")).toContainText(/Not sent.*Keep a bed\sfor me/);
    await expect(third.button("Copy")).toBeVisible();
    await third.checkWideAndNarrow("not sent after a removal");
    await third.press("Discard");
    await expect(third.page.locator(".failure")).toHaveCount(0);
  });
}

test("another tab's text does not overtake a file", async ({ chat }) => {
  const user = chat.user("juggler");
  const id = await user.createGroup("Ring", []);
  const first = await chat.signIn(user, id);
  const second = await openTab(first);
  let release = () => {};
  const isReleased = new Promise<void>((resolve) => {
    release = resolve;
  });
  await first.page.route("**/v1/media**", (route) => isReleased.then(() => route.continue()));
  await attach(first, "act.txt");
  await first.sendMessage("One");
  await expect(second.connection).toContainText("1 message waits");
  await second.sendMessage("Two");
  await expect(first.connection).toContainText("2 messages wait");
  await first.sendMessage("Three");
  release();
  await expect.poll(() => user.history(id)).toEqual(["One", "Two", "Three"]);
});

test("a link leads to the drafts in a group from which the user was removed", async ({ chat }) => {
  const [user, owner] = [chat.user("lodger"), chat.user("landlord")];
  const id = await owner.createGroup("Attic", [user]);
  await owner.post(id, "Rent is due");
  const tab = await chat.signIn(user, id);
  const { page } = tab;
  await tab.composer.fill("About the roof");
  await tab.messageAction("Rent is due", "Reply in thread");
  await page.getByRole("textbox", { name: "Reply in thread" }).fill("Next week");
  await page.getByRole("link", { name: "Hearth" }).click();
  await owner.http.post("/v1/groups/{id}/members", { path: { id }, body: { remove: [user.id] } });
  const link = page.getByRole("link", { name: "Draft", exact: true });
  await expect(link).toBeVisible();
  await page.reload();
  await link.click();
  await expect(page.locator(".failure")).toHaveText([/About the roof/, /Next week/]);
  for (const _ of [1, 2]) await tab.button("Discard").first().click();
  await page.getByRole("link", { name: "Hearth" }).click();
  await expect(link).toHaveCount(0);
});

test("what cannot be sent stays in reach, and does not hold up a sign-out", async ({ chat }) => {
  const [user, owner] = [chat.user("stuck"), chat.user("porter")];
  const id = await owner.createGroup("Lodge", [user]);
  const tab = await chat.signIn(user, id);
  const { page } = tab;
  const empty = { name: "empty.txt", mimeType: "text/plain", buffer: Buffer.of() };
  await page.locator("input[type=file]").setInputFiles(empty);
  await tab.sendMessage("My booking");
  await expect(page.locator(".held")).toContainText("This file is empty");
  await expect.soft(tab.button("Retry: empty.txt")).toHaveCount(0);

  await tab.composer.fill("Half a thought");
  await owner.http.patch("/v1/groups/{id}", { path: { id }, body: { post_policy: "admins" } });
  await expect(tab.composer).toHaveCount(0);
  await expect.soft(page.locator(".failure")).toContainText("Half a thought");

  await page.getByRole("link", { name: "Hearth" }).click();
  await owner.http.post("/v1/groups/{id}/members", { path: { id }, body: { remove: [user.id] } });
  await page.getByRole("link", { name: "Not sent", exact: true }).click();
  await expect(page.locator(".held")).toContainText("Not sent: My booking");

  page.on("dialog", (prompt) => prompt.dismiss());
  await tab.press("Settings", "Sign out", "Sign out");
  await expect(page.getByLabel("Your name")).toBeVisible();
  expect(await tab.storageNames()).not.toContain(user.id);
});

test("a creation whose response was lost is not repeated", async ({ chat, team }) => {
  const ann = await team.register("ann", "Ann Archer");
  const tab = await team.signIn(await chat.newDevice(), "ann");
  // The SDK retries after the first loss, and the user after the second.
  let attempts = 0;
  await tab.page.route(/\/v1\/.*(groups|hooks)$/, async (route) => {
    if (route.request().method() !== "POST" || ++attempts % 3 === 0) return route.continue();
    await route.fetch();
    const problem = { status: 403, json: { code: "forbidden", detail: "" } };
    await (attempts % 3 === 1 ? route.abort() : route.fulfill(problem));
  });
  const create = async (name: string) => {
    await tab.submit({ Name: name });
    await expect(tab.dialog.getByRole("alert")).toBeVisible();
    await tab.press("Create");
  };
  await tab.press("New conversation", "Group");
  await create("Garden");
  await tab.press("Details", "Webhooks");
  await create("Rain");
  await expect(tab.dialog.locator(".entry")).toHaveCount(1);
  await expect(tab.inboxRow("Garden")).toHaveCount(1);
  const url = await tab.dialog.locator("input[readonly]").inputValue();
  await expect(await tab.page.request.post(url, { data: { body: "Wet" } })).toBeOK();

  const [, , id = ""] = new URL(tab.page.url()).hash.split("/");
  const creations = [
    [`/v1/groups/${id}/invites`, {}, "code"],
    ["/v1/invitations", {}, "code"],
    ["/v1/bots", { name: "Gnome" }, "user_id"],
    ["/v1/legal-holds", { name: "Fence", conversation_ids: [id] }, "legal_hold_id"],
  ] as const;
  for (const [route, body, field] of creations) {
    const post = async (key: string) => {
      const created = ann.unchecked("POST", route, { body, headers: { "idempotency-key": key } });
      return ((await created) as Record<string, string>)[field];
    };
    const key = randomUUID();
    const results = [await post(key), await post(key), await post(randomUUID())];
    expect(
      results.map((it) => it === results[0]),
      route,
    ).toEqual([true, true, false]);
  }
});
