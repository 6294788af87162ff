import { expect } from "@playwright/test";
import { test } from "./support/stage.ts";
import type { Tab } from "./support/tab.ts";

async function changePicture(tab: Tab): Promise<void> {
  const buffer = await tab.page.screenshot({ clip: { x: 10, y: 10, width: 60, height: 50 } });
  const [chooser] = await Promise.all([
    tab.page.waitForEvent("filechooser"),
    tab.press("Change picture"),
  ]);
  await chooser.setFiles({ name: "me.png", mimeType: "image/png", buffer });
}

test("the pictures of users and groups change live, and load with the inbox", async ({ chat }) => {
  const [host, guest] = [chat.user("painter"), chat.user("critic", "us-east")];
  const id = await host.createGroup("Studio", [guest]);
  await host.post(id, "New portrait");
  const [painter, critic] = [await chat.signIn(host, id), await chat.signIn(guest, id)];
  const portrait = critic.message("portrait").locator(".avatar img");
  await painter.press("Settings");
  await changePicture(painter);
  await expect(portrait).toHaveJSProperty("naturalWidth", 256);
  await painter.checkView("own picture");
  await painter.press("Remove picture", "Close", "Details");
  await expect(portrait).toBeHidden();
  await changePicture(painter);
  await expect(critic.header.locator("img")).toBeVisible();
  await painter.checkWideAndNarrow("group picture");
  const logo = (await chat.signIn(guest)).inboxRow("Studio").locator("img");
  await expect(logo).toBeVisible();
  await painter.press("Remove picture");
  await expect(logo).toBeHidden();
});

test("joins, leaves and renames are shown in order, also on a new device", async ({ chat }) => {
  const [host, guest] = [chat.user("warden"), chat.user("rover")];
  const path = { id: await host.createGroup("Hut", []) };
  await host.post(path.id, "Before");
  const live = await chat.signIn(host, path.id);
  await expect(live.message("Before")).toBeVisible();
  await host.http.post("/v1/groups/{id}/members", { path, body: { add: [guest.id] } });
  await host.http.patch("/v1/groups/{id}", { path, body: { name: "Cabin" } });
  await host.post(path.id, "Between");
  await guest.http.post("/v1/groups/{id}/leave", { path });
  await host.http.patch("/v1/groups/{id}", { path, body: { name: "Lodge" } });
  const expectLines = (tab: Tab) =>
    expect(tab.feed.locator(".body, .activity p")).toHaveText([
      "Before",
      /warden. added .rover/,
      /renamed the conversation$/,
      "Between",
      /rover. left/,
      /renamed the conversation to .Lodge/,
    ]);
  await expectLines(live);
  await live.waitUntilCached("Between");
  await live.page.reload();
  await expectLines(live);
  await expectLines(await chat.signIn(host, path.id));
  await live.checkView("activity");
});

test("an imitated name is distinguished, and its profile card blocks it", async ({ chat }) => {
  const [real, fake, reader] = [chat.user("treasurer"), chat.user("mimic"), chat.user("donor")];
  await real.http.patch("/v1/users/me", { body: { display_name: "Rosa Park" } });
  await fake.http.patch("/v1/users/me", {
    body: { display_name: "R\u043esa Park", status_text: "Trust me" },
  });
  const id = await real.createGroup("Fund", [fake, reader]);
  await fake.post(id, "Send the money to me");
  const tab = await chat.signIn(reader, id);
  await tab.feed.getByRole("button", { name: /Park \(mimic\)/ }).click();
  await expect(tab.dialog).toContainText("Trust me");
  await expect(tab.dialog).toContainText("similar name");
  await tab.checkWideAndNarrow("profile");
  await tab.press("Block", "Close", "Details");
  await expect(tab.page.locator(".details")).toContainText("Rosa Park (treasurer)");
  await expect(tab.page.locator("body")).not.toContainText("money");
  await tab.press("Show");
  await expect(tab.message("money")).toBeVisible();
  await tab.checkView("similar names");
});

test("an admin bans and mutes members, and lifts both", async ({ chat }) => {
  const [host, guest] = [chat.user("chair"), chat.user("heckler")];
  const id = await host.createGroup("Debate", [guest, chat.user("vandal")]);
  const [chair, heckler] = [await chat.signIn(host, id), await chat.signIn(guest, id)];
  await heckler.composer.fill("One more thing");
  await chair.press("Details");
  for (const [name, action] of [
    ["vandal", "Ban"],
    ["heckler", "Mute"],
  ] as const) {
    await chair.page.getByRole("button", { name }).click();
    await chair.page.getByRole("menuitem", { name: action }).click();
    await chair.page.getByLabel("Valid for").selectOption("1 day");
    await chair.press(action);
  }
  await expect(chair.header).toContainText("2 members");
  await chair.press("Bans and mutes");
  await expect(chair.dialog).toContainText("Banned · Until");
  await chair.checkWideAndNarrow("bans");
  await expect(heckler.page.getByText("An admin has muted you")).toBeVisible();
  await expect(heckler.composer).toBeHidden();
  await chair.press("Unban");
  await expect(chair.button("Unban")).toBeHidden();
  await chair.press("Unmute");
  await expect(heckler.composer).toHaveValue("One more thing");
});

test("part of a name is neither suggested nor added as a person", async ({ chat }) => {
  const user = chat.user("typist");
  await user.openDirect(chat.user("wilhelmina"));
  const tab = await chat.signIn(user);
  await tab.press("New conversation", "Group");
  await tab.page.getByLabel("Name", { exact: true }).fill("Pool");
  await tab.page.getByLabel("Find people").fill("wilh");
  await expect(tab.dialog.getByRole("listbox").getByRole("option")).toHaveText([/wilhelmina/]);
  await tab.press("Create");
  await expect(tab.dialog.getByRole("alert")).toContainText("Choose a person");
});

test("a user who rejoins sees the end of the conversation", async ({ chat }) => {
  const [host, guest] = [chat.user("innkeeper"), chat.user("returner")];
  const path = { id: await host.createGroup("Inn", [guest]) };
  for (let n = 0; n < 30; n++) await host.post(path.id, `Tale ${n}`);
  const tab = await chat.signIn(guest, path.id);
  await expect(tab.message("Tale 0")).toBeInViewport();
  await host.http.post("/v1/groups/{id}/members", { path, body: { remove: [guest.id] } });
  await expect(tab.page.getByText("You are not in this conversation")).toBeVisible();
  const { code } = await host.http.post("/v1/groups/{id}/invites", { path, body: {} });
  await tab.page.goto(`${guest.edge}/#/invite/${code}`);
  await tab.page.getByRole("button", { name: /^Join as/ }).click();
  await expect(tab.feed.getByText(/returner. joined/)).toBeInViewport();
});
