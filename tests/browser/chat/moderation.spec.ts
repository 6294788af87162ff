import { expect } from "@playwright/test";
import { test } from "./support/stage.ts";

test("a report reaches a moderator, who deletes, suspends with a reason, and reinstates", async ({
  chat,
}) => {
  const [user, other] = [chat.user("gentle"), chat.user("troll", "us-east")];
  const id = await other.createGroup("Bridge", [user]);
  await user.post(id, "May I cross?");
  await other.post(id, "Nobody wants you here");
  const [gentle, troll] = [await chat.signIn(user, id), await chat.signIn(other, id)];
  await gentle.messageAction("Nobody wants", "More", "Report");
  await gentle.dialog.getByLabel("Reason").selectOption("Harassment");
  await gentle.dialog.getByLabel("Note").fill("Every day since Monday");
  await gentle.toggle("Also block", true);
  await gentle.checkWideAndNarrow("report");
  await gentle.press("Send report");
  await expect(gentle.dialog).toContainText("Thank you");
  expect((await user.http.get("/v1/blocks")).user_ids).toEqual(["troll"]);
  await gentle.press("Close", "Settings");

  const warden = await chat.signIn(chat.user("warden"), undefined, { admin: true });
  await warden.administer("Reports");
  // The list also has the reports of other tests.
  const report = warden.main.locator(".entry", { hasText: "since Monday" });
  await report.getByRole("button", { name: "Delete message" }).click();
  await warden.press("Confirm");
  await expect(report).toContainText(
    /Harassment.*since Monday.*Nobody wants you here.*Message deleted/,
  );
  await expect(troll.bodies).toHaveText(["May I cross?", "Message deleted"]);
  await expect(gentle.button("Administration")).toHaveCount(0);
  await report.getByRole("button", { name: "Suspend sender" }).click();
  await report.getByLabel("Reason that").fill("Insults");
  await warden.checkWideAndNarrow("reports");
  await warden.press("Confirm");
  await expect(troll.connection).toHaveText(/suspended: .Insults/);
  await troll.checkView("suspended");
  await troll.page.reload();
  await expect(troll.button("Reconnect")).toBeVisible();
  await expect(troll.connection).toHaveText(/suspended: .Insults/);

  await warden.press("Suspended", "Reinstate");
  await expect(() => other.history(id)).toPass();
  await troll.press("Reconnect");
  await troll.sendMessage("Sorry");
  await expect.poll(() => user.history(id)).toContain("Sorry");
});

test("an erased sender cannot be suspended", async ({ chat }) => {
  const [user, other] = [chat.user("witness"), chat.user("vanished")];
  const conversation_id = await other.createGroup("Alley", [user]);
  const seq = await other.post(conversation_id, "You saw nothing");
  await other.http.patch("/v1/users/me", { body: { display_name: "Vera Vanished" } });
  await user.http.post("/v1/reports", { body: { conversation_id, seq, reason: "spam" } });
  const tab = await chat.signIn(chat.user("sheriff"), undefined, { admin: true });
  await tab.administer("Erasures");
  await tab.press("Erase a person or group");
  await tab.pick("Find people", "Vera Vanished");
  await tab.page.getByLabel("to confirm").fill("delete");
  await tab.press("Erase permanently");
  await tab.administer("Reports");
  const report = tab.main.locator(".entry", { hasText: "You saw nothing" });
  await expect(async () => {
    await tab.page.reload();
    await report.waitFor();
    expect(await report.getByRole("button").allTextContents()).toEqual([
      "Dismiss",
      "Delete message",
    ]);
  }).toPass();
  await report.getByRole("button", { name: "Dismiss" }).click();
  await tab.press("Confirm");
});

test("a moderator who is not an admin sees that a report is waiting", async ({ chat }) => {
  const [user, other] = [chat.user("upset"), chat.user("boor")];
  const conversation_id = await other.createGroup("Inn", [user]);
  const seq = await other.post(conversation_id, "Get lost");
  const tab = await chat.newDevice();
  await tab.page.route("**/v1/dev/token", (route) =>
    route.continue({ postData: { user: "steward", roles: ["moderator"] } }),
  );
  await chat.signIn(chat.user("steward"), undefined, { device: tab });
  await expect(tab.button("Administration")).toBeVisible();
  await tab.setHidden(true);
  await user.http.post("/v1/reports", { body: { conversation_id, seq, reason: "spam" } });
  await tab.setHidden(false);
  await expect(tab.button("Administration")).toHaveAccessibleDescription("Reports are waiting");
  await tab.press("Administration");
  await expect(tab.page.getByRole("navigation").getByLabel("Reports are waiting")).toBeVisible();
  await expect(tab.main).toContainText("Get lost");
});
