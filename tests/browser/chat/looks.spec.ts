// A lived-in inbox, wide and narrow, in each language. docs/images/chat.png is its first view.

import { expect } from "@playwright/test";
import { test } from "./support/stage.ts";
import { NARROW, WIDE } from "./support/tab.ts";
import type { User } from "./support/user.ts";

test("the views fit a phone screen, and are mirrored for Arabic", async ({ stage }) => {
  const id = await furnish(async (display_name) => {
    const user = stage.user(display_name.replace(/ .*/, "").toLowerCase());
    await user.http.patch("/v1/users/me", { body: { display_name } });
    return user;
  });
  const priya = await stage.signIn(stage.user("priya", "ap-south"), id);
  const tab = await stage.signIn(stage.user("nora"), id);
  const { page } = tab;
  await expect(tab.message("cocoa")).toBeVisible();
  await tab.say("Always. Three continents, one sky ✨");
  await expect(tab.message("one sky")).toContainText("Read by");
  await priya.page.getByRole("link", { name: "Hearth" }).click();
  await tab.inspect("conversation");

  await page.setViewportSize(NARROW);
  await expect(tab.message("one sky")).toBeInViewport();
  await tab.fits("conversation");
  await page.getByRole("link", { name: "1 reply" }).click();
  await expect(page.getByRole("feed", { name: "Thread" })).toContainText("blankets");
  await tab.fits("thread");
  await tab.press("Close", "Details");
  await tab.fits("details");
  await tab.press("Close", "Back to conversations");
  await tab.fits("inbox");
  await tab.press("Settings");
  await page.getByLabel("Language").selectOption("Deutsch");
  await expect(tab.dialog).toContainText("Einstellungen");
  await tab.fits("settings in German");

  await page.getByLabel("Sprache").selectOption("العربية");
  await tab.press("إغلاق");
  await tab.inboxRow("Stargazers").click();
  await tab.fits("conversation in Arabic");
  await page.setViewportSize(WIDE);
  await tab.press("التفاصيل");
  expect((await page.getByRole("navigation").boundingBox())?.x).toBeGreaterThan(WIDE.width / 2);
  await tab.inspect("details in Arabic");
});

async function furnish(person: (name: string) => Promise<User>): Promise<string> {
  const nora = await person("Nora Lindqvist");
  const priya = await person("Priya Nair");
  const mateo = await person("Mateo Rivera");
  const layla = await person("Layla Haddad");
  await nora.post(await nora.direct(layla), "Safe travels! Write when you land.");
  await layla.post(
    await layla.group("Notice board", [nora], { kind: "channel" }),
    "The library opens late on Friday",
  );
  await mateo.post(await mateo.group("Bread club", [nora]), "@nora it rose!", {
    mentions: ["nora"],
  });
  await nora.post(await nora.direct(priya), "Thank you for the recipe 🧡");

  const id = await nora.group("Stargazers", [priya, mateo, layla]);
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
