import { rename, writeFile } from "node:fs/promises";
import { expect } from "@playwright/test";
import { test } from "./support/team.ts";

test("an admin manages invitations, people and groups, and the audit log names them", async ({
  chat,
  team,
}) => {
  await team.register("ann", "Ann Archer");
  const api = await team.register("bob", "Bob Baker");
  await team.register("cat", "Cat Cooper");
  await api.post("/v1/groups", { body: { name: "Design", members: [] } });
  const ann = await team.signIn(await chat.newDevice(), "ann");
  const row = (name: string) => ann.main.getByRole("button", { name });
  await ann.administer("People");
  await ann.press("Invite people", "Create link");
  const link = await ann.dialog.getByRole("textbox", { name: "Link" }).inputValue();
  await ann.checkWideAndNarrow("invitation link");
  await ann.press("Close");
  await expect(ann.main).toContainText("0 of 1 used");
  await ann.checkWideAndNarrow("admin people");
  await ann.press("Revoke", "Revoke");
  await expect(ann.button("Revoke")).toHaveCount(0);
  const bob = await chat.newDevice();
  await bob.page.goto(link);
  await expect(bob.page.getByRole("alert")).toContainText("Ask an administrator");
  await bob.page.getByRole("link", { name: "existing account" }).click();
  await team.signIn(bob, "bob");

  await row("Ann Archer").click();
  await ann.toggle("Administrator", false);
  await ann.press("Save roles");
  await expect(ann.dialog).toContainText("Make someone else an administrator first");
  await ann.press("Close");
  await row("Bob Baker").click();
  await ann.toggle("Moderator", true);
  await ann.checkWideAndNarrow("admin person");
  await ann.press("Save roles");
  await expect(row("Bob Baker")).toContainText("Moderator");

  await ann.administer("Groups");
  await row("Design").click();
  await ann.dialog.getByRole("switch", { name: "Anyone can find" }).click();
  await ann.press("Make open");
  await ann.toggle("New people join", true);
  await ann.pick("Find people", "Cooper");
  await ann.dialog.getByLabel("Cat Cooper", { exact: true }).selectOption("Owner");
  await ann.checkWideAndNarrow("admin group");
  await ann.press("Close");
  await expect(row("Design")).toContainText(/2 members.*Open.*Auto-join/);
  await ann.checkWideAndNarrow("admin groups");

  await ann.administer("People");
  await row("Cat Cooper").click();
  await ann.press("Suspend");
  await ann.submit({ "Reason that they will see": "On leave" });
  await expect(row("Cat Cooper")).toContainText("Suspended");
  await bob.administer("Reports");
  await expect(bob.page.getByRole("navigation").getByRole("listitem")).toHaveText(["Reports"]);
  await bob.press("Suspended", "Reinstate");
  await expect(bob.main).toContainText("Nothing here");

  await ann.administer("Audit log");
  for (const sentence of [
    /Bob Baker. reinstated .Cat Cooper/,
    /Ann Archer. gave .Cat Cooper. the role Owner in .Design/,
    /Ann Archer. set the roles of .Bob Baker. to Moderator/,
  ])
    await expect(ann.main).toContainText(sentence);
  await expect(ann.main).not.toContainText("performed the action");
  await ann.checkWideAndNarrow("admin audit");
  for (const [language, word] of Object.entries({ de: "entsperrt", ar: "رفع" })) {
    await ann.page.evaluate((name) => localStorage.setItem("language", `"${name}"`), language);
    await ann.page.reload();
    await expect(ann.main).toContainText(word);
    await ann.checkWideAndNarrow(`admin audit ${language}`);
  }
});

test("a failed backup is shown to admins in the chat", async ({ chat, team }) => {
  const api = await team.register("ann", "Ann Archer");
  await expect.poll(() => api.get("/v1/backups")).toHaveProperty("last_success_ms");
  const { pathname } = new URL(team.server.backups);
  // A running backup can recreate the directory.
  await expect(async () => {
    await rename(pathname, `${pathname}-${Date.now()}`);
    await writeFile(pathname, "");
  }).toPass();
  await api.post("/v1/groups", { body: { name: "A change to back up", members: [] } });
  await expect.poll(() => api.get("/v1/backups")).toHaveProperty("error");
  const ann = await team.signIn(await chat.newDevice(), "ann");
  await expect(ann.page.getByRole("alert")).toContainText("The last backup failed");
  await ann.checkWideAndNarrow("backup warning");
  await ann.page.getByRole("link", { name: "Details" }).click();
  await expect(ann.main).toContainText("retries automatically");
  await ann.checkWideAndNarrow("admin backups");
});

test("admins see failed maintenance", async ({ chat, team }) => {
  await team.register("ann", "Ann Archer");
  const ann = await team.signIn(await chat.newDevice(), "ann");
  const json = {
    configured: true,
    drill_error: "lacks messages",
    certificate_error: "no DNS",
    prune_error: "read-only",
  };
  await ann.page.context().route("**/v1/backups", (route) => route.fulfill({ json }));
  await ann.page.reload();
  await expect(ann.page.getByRole("alert")).toContainText("could not be renewed");
  await ann.page.getByRole("link", { name: "Details" }).click();
  await expect(ann.main).toContainText(/no DNS.*regular test.*lacks messages.*read-only/);
});

test("the list of people reaches the accounts beyond the first 10,000", async ({ chat, team }) => {
  const api = await team.register("ann", "Ann Archer");
  const bob = await team.register("bob", "Bob Baker");
  const path = { user: (await bob.get("/v1/users/me")).user_id };
  await api.patch("/v1/accounts/{user}", { path, body: { deactivated: true } });
  const ann = await team.signIn(await chat.newDevice(), "ann");
  // Each of these pages stands for 200 accounts.
  await ann.page.context().route(/\/v1\/accounts\?/, async (route) => {
    const url = new URL(route.request().url());
    const page = Number(url.searchParams.get("cursor"));
    url.searchParams.delete("cursor");
    if (page === 50) return route.continue({ url: url.href });
    const accounts = [{ user_id: `other-${page}`, username: `other-${page}`, roles: [] }];
    return route.fulfill({ json: { accounts, next: String(page + 1) } });
  });
  await ann.administer("People");
  await expect(ann.main.getByRole("button", { name: "Ann Archer" })).toContainText("Admin");
  await ann.main.getByRole("searchbox").fill("bob");
  await expect(ann.main).not.toContainText("other-1");
  await ann.press("Show more");
  await expect(ann.main.getByRole("button", { name: /bob/ })).toContainText("Deactivated");
});
