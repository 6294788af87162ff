import { expect } from "@playwright/test";
import { test } from "./support/stage.ts";

test("a group can be created, joined by link, administered and left", async ({ chat }) => {
  const gil = await chat.signIn(chat.user("gil"));
  await gil.press("New conversation", "Group");
  await gil.page.getByLabel("Name", { exact: true }).fill("Choir");
  await gil.page.getByLabel("Find people").fill("never-seen");
  await gil.page.keyboard.press("Enter");
  await gil.checkView("new group");
  await gil.press("Create", "Details", "Invite link");
  await gil.checkView("new invite link");
  await gil.press("Create link");
  const link = await gil.dialog.getByRole("textbox").inputValue();
  await gil.checkView("invite link");
  await gil.press("Close");

  const hana = await chat.newDevice();
  await hana.page.goto(link);
  await hana.page.getByLabel("Your name").fill("hana");
  await hana.press("Sign in");
  await expect(hana.page.getByText("You are invited")).toBeVisible();
  await hana.checkView("invitation");
  await hana.page.getByRole("button", { name: /^Join as .hana/ }).click();
  await expect(gil.header).toContainText("3 members");
  await gil.checkView("details");

  await gil.toggle("Members can post", false);
  await expect(hana.page.getByText("Only admins post here")).toBeVisible();
  await gil.page.getByRole("button", { name: /hana/ }).click();
  await gil.page.getByRole("menuitem", { name: "Make admin" }).click();
  await hana.press("Details", "Name and topic");
  await hana.dialog.getByRole("textbox", { name: "Name" }).fill("Night choir");
  await hana.checkView("name and topic");
  await hana.press("Save");
  await expect(gil.inboxRow("Night choir")).toBeVisible();
  await hana.press("Leave", "Leave");
  await expect(hana.inboxRow("choir")).toBeHidden();
  await expect(gil.header).toContainText("2 members");
});

test("a channel reader can react but not post, until they are removed", async ({ chat }) => {
  const [ida, jon] = [await chat.signIn(chat.user("ida")), await chat.signIn(chat.user("jon"))];
  await ida.press("New conversation", "Channel");
  await ida.page.getByLabel("Name", { exact: true }).fill("News");
  await ida.page.getByLabel("Find people").fill("jon");
  await ida.press("Create");
  await ida.sendMessage("The roof is mended");
  await jon.inboxRow("News").click();
  await expect(jon.page.getByText("Only admins post here")).toBeVisible();
  await jon.messageAction("roof", "React");
  await jon.press("🎉");
  await expect(ida.button("🎉 1")).toBeVisible();
  await jon.checkView("channel");
  await ida.press("Details", "Manage people");
  await ida.page.getByLabel("Find people").fill("jon");
  await ida.page.getByLabel("Action").selectOption("Remove");
  await ida.checkView("manage people");
  await ida.press("Save");
  await expect(jon.page.getByText("You are not in this conversation")).toBeVisible();
  await jon.checkView("removed");
});

test("unread counts, pins, mutes and archiving stay in sync on two devices", async ({ chat }) => {
  const [kim, leo] = [chat.user("kim"), chat.user("leo")];
  const [garden, market] = [
    await leo.createGroup("Garden", [kim]),
    await leo.createGroup("Market", [kim]),
  ];
  const [desk, phone] = [await chat.signIn(kim), await chat.signIn(chat.user("kim", "us-east"))];
  await expect(desk.page.locator(".inbox .name")).toHaveCount(2);
  await leo.post(garden, "Frost tonight");
  await leo.post(market, "Pears, @kim?", { mentions: ["kim"] });
  await expect(desk.page.locator(".toast", { hasText: "Pears" })).toBeVisible();
  await desk.checkView("toasts");
  await expect(phone.page).toHaveTitle(/^\(2\)/);
  const names = phone.page.locator(".inbox .name");
  await phone.place("Mentions").click();
  await expect(phone.results).toHaveText([/Market.*Pears/]);

  await desk.inboxRow("Garden").click();
  await expect(phone.page).toHaveTitle(/^\(1\)/);
  await desk.press("Details");
  await desk.toggle("Pin to top", true);
  await expect(names).toHaveText(["Garden", "Market"]);
  await desk.page.getByLabel("Mute", { exact: true }).selectOption("1 hour");
  await expect(phone.inboxRow("Garden").getByLabel("Muted")).toBeVisible();
  await desk.page.getByRole("link", { name: "Hearth" }).click();
  await leo.post(garden, "And snow");
  await expect(phone.inboxRow("Garden").getByLabel("1 new message")).toBeVisible();
  await expect(phone.page).toHaveTitle(/^\(1\)/);
  await desk.page.goBack();
  await desk.toggle("Archived", true);
  await expect(names).toHaveText(["Market"]);
  await phone.press("Archive");
  await expect(names).toHaveText(["Garden"]);
});

test("an invite link from another edge opens in the current page for the current user", async ({
  chat,
}) => {
  const [host, guest] = [chat.user("hosting"), chat.user("visiting", "ap-south")];
  const [id, direct] = [await host.createGroup("Porch", []), await host.openDirect(guest)];
  const { code } = await host.http.post("/v1/groups/{id}/invites", { path: { id }, body: {} });
  await host.post(direct, `${host.edge}/#/invite/${code}`);
  const tab = await chat.signIn(guest, direct);
  await tab.bodies.getByRole("link").click();
  await tab.page.getByRole("button", { name: /^Join as .visiting/ }).click();
  await expect(tab.header).toContainText("Porch");
});
