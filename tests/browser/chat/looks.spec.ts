// A populated inbox, wide and narrow, in each language. docs/images/chat.png shows the first view.

import { readFileSync } from "node:fs";
import { FileUpload } from "@hearth/client";
import { expect, type Page } from "@playwright/test";
import { ROOT } from "../support/mesh.ts";
import { test } from "./support/stage.ts";
import { NARROW, WIDE } from "./support/tab.ts";
import type { User } from "./support/user.ts";

test("the views fit a phone screen, and are mirrored for Arabic", async ({ chat }) => {
  const { page: canvas } = await chat.newDevice();
  const id = await seedInbox(canvas, async (display_name, emoji) => {
    const user = chat.user(display_name.replace(/ .*/, "").toLowerCase());
    const avatar_media_id = await upload(user, await drawSky(canvas, emoji));
    await user.http.patch("/v1/users/me", { body: { display_name, avatar_media_id } });
    return user;
  });
  const priya = await chat.signIn(chat.user("priya", "ap-south"), id);
  const tab = await chat.signIn(chat.user("nora"), id);
  const { page } = tab;
  await expect(tab.message("cocoa")).toBeVisible();
  await tab.sendMessage("Always. Three continents, one sky ✨");
  await expect(tab.message("one sky")).toContainText("Read by");
  await priya.page.getByRole("link", { name: "Hearth" }).click();
  await expect(tab.header.locator("img")).toBeVisible();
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

async function seedInbox(
  canvas: Page,
  createUser: (name: string, emoji: string) => Promise<User>,
): Promise<string> {
  const nora = await createUser("Nora Lindqvist", "🦊");
  const priya = await createUser("Priya Nair", "🌻");
  const mateo = await createUser("Mateo Rivera", "🌵");
  const layla = await createUser("Layla Haddad", "🦉");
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
    body: {
      topic: "Look up, then tell us",
      avatar_media_id: await upload(nora, await drawSky(canvas, "🪐")),
    },
  });
  const seq = await priya.post(id, "**Eleven meteors** in ten minutes!", {
    attachments: [{ media_id: await upload(priya, await drawSky(canvas)) }],
  });
  const plan = await nora.post(id, "Save some for us. We climb to the old lighthouse at nine.");
  await layla.post(id, "I have spare blankets", { thread: plan, reply_to: plan });
  const sound = readFileSync(`${ROOT}/crates/services/media/fixtures/voice.m4a`);
  const voice = new File([sound], "Voice message.m4a", { type: "audio/mp4" });
  await layla.post(id, "@nora are you bringing the cocoa?", {
    mentions: ["nora"],
    attachments: [{ media_id: await upload(layla, voice) }],
  });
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

async function upload(user: User, file: File): Promise<string> {
  return (await new FileUpload(user.http, file).run()).media_id;
}

/** Draws an evening sky: a panorama, or a square with an emoji. */
async function drawSky(page: Page, emoji = ""): Promise<File> {
  const url = await page.evaluate((emoji) => {
    const [width, height] = [emoji ? 160 : 600, 160];
    const canvas = Object.assign(document.createElement("canvas"), { width, height });
    const context = canvas.getContext("2d") as CanvasRenderingContext2D;
    const sky = context.createLinearGradient(0, 0, 0, height);
    for (const [n, colour] of ["#141b45", "#4b3f7d", "#e8936a"].entries())
      sky.addColorStop(n / 2, colour);
    context.fillStyle = sky;
    context.fillRect(0, 0, width, height);
    context.fillStyle = "#1b1530";
    if (!emoji) context.fill(new Path2D("M0 135Q90 95 200 138T400 130T600 140V160H0"));
    context.fillStyle = "#fff";
    for (let n = 0; n < 70; n++) context.fillRect((n * n * 37) % 599, (n * 53) % 101, 2, 2);
    context.fill(new Path2D("M470 15 360 66l3 4zM260 20l-60 28 2 3z"));
    Object.assign(context, { font: "92px sans-serif", textAlign: "center" });
    context.fillText(emoji, 80, 114);
    return canvas.toDataURL();
  }, emoji);
  return new File([await (await fetch(url)).blob()], "sky.png", { type: "image/png" });
}
