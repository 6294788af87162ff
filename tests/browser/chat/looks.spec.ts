// A populated inbox, wide and narrow, in each language. docs/images/chat.png shows the first view.

import { expect } from "@playwright/test";
import { test } from "./support/stage.ts";
import { NARROW, WIDE } from "./support/tab.ts";
import type { User } from "./support/user.ts";

test("the views fit a phone screen, and are mirrored for Arabic", async ({ chat }) => {
  const id = await seedInbox(async (display_name) => {
    const user = chat.user(display_name.replace(/ .*/, "").toLowerCase());
    await user.http.patch("/v1/users/me", { body: { display_name } });
    return user;
  });
  const priya = await chat.signIn(chat.user("priya", "ap-south"), id);
  const tab = await chat.signIn(chat.user("nora"), id);
  const { page } = tab;
  await expect(tab.message("cocoa")).toBeVisible();
  await tab.sendMessage("Always. Three continents, one sky ✨");
  await expect(tab.message("one sky")).toContainText("Read by");
  await priya.page.getByRole("link", { name: "Hearth" }).click();
  await tab.checkView("conversation");

  await page.setViewportSize(NARROW);
  await expect(tab.message("one sky")).toBeInViewport();
  await tab.checkNarrowView("conversation");
  await page.getByRole("link", { name: "1 reply" }).click();
  await expect(page.getByRole("feed", { name: "Thread" })).toContainText("blankets");
  await tab.checkNarrowView("thread");
  await tab.press("Close", "Details");
  await tab.checkNarrowView("details");
  await tab.press("Close", "Back to conversations");
  await tab.checkNarrowView("inbox");
  await tab.press("Settings");
  await page.getByLabel("Language").selectOption("Deutsch");
  await expect(tab.dialog).toContainText("Einstellungen");
  await tab.checkNarrowView("settings in German");

  await page.getByLabel("Sprache").selectOption("العربية");
  await tab.press("إغلاق");
  await tab.inboxRow("Stargazers").click();
  await tab.checkNarrowView("conversation in Arabic");
  await page.setViewportSize(WIDE);
  await tab.press("التفاصيل");
  expect((await page.getByRole("navigation").boundingBox())?.x).toBeGreaterThan(WIDE.width / 2);
  await tab.checkView("details in Arabic");
});

async function seedInbox(createUser: (name: string) => Promise<User>): Promise<string> {
  const nora = await createUser("Nora Lindqvist");
  const priya = await createUser("Priya Nair");
  const mateo = await createUser("Mateo Rivera");
  const layla = await createUser("Layla Haddad");
  await nora.post(await nora.openDirect(layla), "Safe travels! Write when you land.");
  await layla.post(
    await layla.createGroup("Notice board", [nora], { kind: "channel" }),
    "The library opens late on Friday",
  );
  await mateo.post(await mateo.createGroup("Bread club", [nora]), "@nora it rose!", {
    mentions: ["nora"],
  });
  await nora.post(await nora.openDirect(priya), "Thank you for the recipe 🧡");

  const id = await nora.createGroup("Stargazers", [priya, mateo, layla]);
  await nora.http.patch("/v1/groups/{id}", {
    path: { id },
    body: { topic: "Look up, then tell us" },
  });
  const seq = await priya.post(
    id,
    "Clear sky over the hills tonight. **Eleven meteors** in ten minutes!",
  );
  const plan = await nora.post(id, "Save some for us. We climb to the old lighthouse at nine.");
  await layla.post(id, "I have spare blankets", { thread: plan });
  await mateo.post(id, "Still daylight here, and I am already jealous.", { reply_to: seq });
  await layla.post(id, "@nora are you bringing the cocoa?", { mentions: ["nora"] });
  await nora.http.put("/v1/conversations/{id}/pins/{seq}", { path: { id, seq: plan } });
  for (const [user, emoji] of [
    [nora, "🌠"],
    [mateo, "🌠"],
    [layla, "😍"],
  ] as const) {
    await user.http.put("/v1/conversations/{id}/messages/{seq}/reactions/{emoji}", {
      path: { id, seq, emoji },
    });
  }
  return id;
}
