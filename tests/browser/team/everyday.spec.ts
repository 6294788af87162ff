// Everyday use by a team: links to groups, notifications, and a colleague who leaves.

import { expect } from "@playwright/test";
import { PASSWORD, test } from "../chat/support/team.ts";

const PICTURE = Buffer.from(
  "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg==",
  "base64",
);

test("every link to a group ends in a page or an explanation", async ({ chat, team }) => {
  await team.register("ann", "Ann Archer");
  const bob = await team.register("bob", "Bob Baker");
  const create = async (name: string, join_policy: "open" | "invite") =>
    (await bob.post("/v1/groups", { body: { name, join_policy } })).conversation_id;
  const [lunch, plans] = [await create("lunch club", "open"), await create("Plans", "invite")];
  const post = (conversation_id: string, body: string) =>
    bob.post("/v1/messages", { body: { conversation_id, client_msg_id: `m${body.length}`, body } });
  await post(lunch, "Soup today");
  await expect.poll(async () => (await bob.get("/v1/groups")).groups).toHaveLength(2);

  const author = await team.signIn(await chat.newDevice(), "bob");
  await author.inboxRow("general").click();
  await author.composer.pressSequentially("See #lu");
  await author.page.getByRole("option", { name: "#lunch club" }).click();
  await author.composer.press("ControlOrMeta+z");
  await expect(author.composer).toHaveValue("See #lu");
  await author.sendMessage("See #lunch club, `#general` and #Plans");
  await expect(author.bodies.getByRole("link")).toHaveText(["#lunch club", "#Plans"]);
  await post(plans, "A later message");
  await expect(author.inboxRow("Plans")).toContainText("A later message");
  await expect(author.page.locator(".inbox-row .name")).toHaveText([
    "general",
    "lunch club",
    "Plans",
  ]);
  await expect(author.page.getByRole("img", { name: "Private" })).toHaveCount(1);
  await expect(author.inboxRow("Plans").getByRole("img", { name: "Private" })).toBeVisible();
  await expect(author.connection).toHaveText("Connected");
  await expect(author.page.locator(".delivery-line")).toHaveText("Sent");
  await expect(author.page).toHaveTitle(/^127.0.0.1 · Bob/);

  // Ann is the admin, who can read the details of every group.
  const ann = await team.signIn(await chat.newDevice(), "ann");
  await ann.page.goto(`${team.url}/#/c/${plans}`);
  await expect(ann.main).toContainText("You are not in this conversation.");
  await ann.inboxRow("general").click();
  await expect(ann.bodies.getByRole("link")).toHaveText(["#lunch club"]);
  await ann.bodies.getByRole("link").click();
  await expect(ann.main.getByRole("heading")).toHaveText("lunch club");
  await expect(ann.page.locator(".inbox-row .name")).toHaveText(["general"]);
  await ann.checkWideAndNarrow("open group");
  await ann.press("Join");
  await expect(ann.bodies).toHaveText(["Soup today"]);
});

test("a link to a group keeps the target that its author meant", async ({ chat, team }) => {
  const [ann, bob] = [await team.register("ann", "Ann"), await team.register("bob", "Bob")];
  const members = [(await bob.get("/v1/users/me")).user_id];
  const create = async (name: string, join_policy: "open" | "invite") =>
    (await ann.post("/v1/groups", { body: { name, join_policy, members } })).conversation_id;
  const plans = await create("plans", "invite");
  const tab = await team.signIn(await chat.newDevice(), "bob");
  await tab.inboxRow("general").click();
  const [, , general = ""] = new URL(tab.page.url()).hash.split("/");
  const post = (body: string) =>
    ann.post("/v1/messages", {
      body: { conversation_id: general, client_msg_id: `m${body.length}`, body },
    });
  const expectTargets = (...ids: string[]) =>
    expect
      .poll(() => tab.bodies.getByRole("link").evaluateAll((all) => all.map(String)))
      .toEqual(ids.map((id) => `${team.url}/#/c/${id}`));
  await post("A script means #general and #later");
  await expectTargets(general);
  await tab.sendMessage("I mean #plans.");
  await tab.sendMessage("There is no #choir yet");
  const body = { name: "choir", join_policy: "open" } as const;
  const choir = (await ann.post("/v1/groups", { body })).conversation_id;
  await expect.poll(async () => (await bob.get("/v1/groups")).groups).toHaveLength(2);
  await post("New: #choir");
  await expectTargets(general, plans, choir);

  for (const name of ["general", "later", "choir"]) await create(name, "invite");
  const namesake = await create("plans", "open");
  await expect(tab.inboxRow("plans")).toHaveCount(2);
  await tab.composer.pressSequentially("And #plans");
  await expect(tab.page.getByRole("option")).toHaveCount(2);
  await tab.page.getByRole("option").filter({ hasNotText: "Private" }).click();
  await tab.composer.press("Enter");
  await tab.messageAction("I mean", "More", "Edit");
  await tab.sendMessage("I still mean #plans.");
  await expect(tab.message("still")).toContainText("edited");
  await expectTargets(general, plans, choir, namesake);
  const history = await bob.get("/v1/conversations/{id}/messages", { path: { id: general } });
  expect(JSON.stringify(history), "a private group's ID").not.toContain(plans);

  // Groups that are older than the script's messages take the names in them.
  const rename = (id: string, name: string) =>
    ann.patch("/v1/groups/{id}", { path: { id }, body: { name } });
  await post("Soon there is #stage");
  await rename(choir, "stage");
  await rename(plans, "choir");
  await create("later", "open");
  await post("Now there is a real #stage");
  await tab.page.reload();
  await expectTargets(general, plans, namesake, choir);
});

test("by default only replies, mentions and direct messages alert", async ({ chat, team }) => {
  const ann = await team.register("ann", "Ann Archer");
  const { user_id } = await (await team.register("bob", "Bob Baker")).get("/v1/users/me");
  const bob = await team.signIn(await chat.newDevice(), "bob");
  await bob.inboxRow("general").click();
  await bob.page
    .locator("input[type=file]")
    .setInputFiles({ name: "a.png", mimeType: "image/png", buffer: PICTURE });
  await bob.sendMessage("A caption");
  await bob.messageAction("A caption", "More", "Edit");
  await bob.sendMessage("");
  await expect(bob.feed.getByRole("article")).toContainText("edited");
  await expect(bob.feed).not.toContainText("A caption");
  const [, , general = ""] = new URL(bob.page.url()).hash.split("/");
  const history = () => ann.get("/v1/conversations/{id}/messages", { path: { id: general } });
  await expect.poll(async () => (await history()).messages).toMatchObject([{ body: "" }]);
  await bob.place("People").click();

  const post = (conversation_id: string, body: string, thread?: number) =>
    ann.post("/v1/messages", { body: { conversation_id, client_msg_id: body, body, thread } });
  const toasts = bob.page.locator(".toast");
  await post(general, "Chatter");
  await expect(bob.inboxRow("general")).toContainText("Chatter");
  const direct = await ann.post("/v1/conversations", { body: { kind: "direct", user_id } });
  await expect(bob.inboxRow("Ann")).toBeVisible();
  await post(direct.conversation_id, "Psst");
  await expect(toasts).toHaveText([/Psst/]);
  await post(general, "Nice", 1);
  await expect(toasts.last()).toContainText("Nice");
  await expect(bob.page).toHaveTitle(/^\(2\)/);
});

test("an admin deactivates a colleague, whose invitation is used up", async ({ chat, team }) => {
  const http = await team.register("ann", "Ann Archer");
  const { url } = await http.post("/v1/invitations", { body: {} });
  const bob = await chat.newDevice();
  await bob.page.goto(url);
  await bob.submit({ "Your name": "Bob Baker", Username: "bob", Password: PASSWORD });
  await bob.place("People").click();
  await bob.results
    .filter({ hasText: "Ann Archer" })
    .getByRole("button", { name: "Message" })
    .click();
  await bob.sendMessage("Farewell");
  const late = await chat.newDevice();
  await late.page.goto(url);
  await expect(late.page.getByRole("alert")).toContainText("already used");
  await expect(late.page.getByLabel("Username")).toHaveCount(0);

  const ann = await team.signIn(await chat.newDevice(), "ann");
  const manageBob = async () => {
    await ann.administer("People");
    await ann.page.getByRole("button", { name: "Bob Baker" }).click();
  };
  await manageBob();
  await ann.press("Deactivate", "Deactivate");
  await expect(ann.page.locator(".record", { hasText: "Bob Baker" })).toContainText("Deactivated");
  await expect(bob.page.getByText("has expired")).toBeVisible();
  await bob.submit({ Username: "bob", Password: PASSWORD });
  await expect(bob.page.getByRole("alert")).toContainText("Your account is deactivated");
  await ann.page.goto(`${team.url}/#/`);
  await ann.inboxRow("Bob Baker").click();
  await expect(ann.header).toContainText("Deactivated");
  await expect(ann.bodies).toHaveText(["Farewell"]);
  await expect(ann.composer).toHaveCount(0);
  await ann.inboxRow("general").click();
  await expect(ann.header).toContainText("1 member");

  await manageBob();
  await ann.press("Reactivate");
  await expect(ann.dialog).toHaveCount(0);
  await bob.submit({ Username: "bob", Password: PASSWORD });
  await expect(bob.inboxRow("Ann Archer")).toBeVisible();
});
