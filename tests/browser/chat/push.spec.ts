// Chromium can only subscribe with Google's push service, so this test stubs `subscribe` and
// delivers pushes through DevTools. tests/services/push.rs covers delivery from the mesh to a real
// browser.

import { createECDH, randomBytes } from "node:crypto";
import { expect } from "@playwright/test";
import { pushesTo } from "./support/pushes.ts";
import { test } from "./support/stage.ts";

test("push is offered after the first message, notifies once, and stops after sign-out", async ({
  chat,
}) => {
  const [user, other] = [chat.user("sleeper"), chat.user("rooster")];
  const id = await user.createGroup("Farm", [other]);
  const tab = await chat.signIn(user, id);
  const { page } = tab;
  await page.context().grantPermissions(["notifications"]);
  const keys = {
    p256dh: createECDH("prime256v1").generateKeys("base64url"),
    auth: randomBytes(16).toString("base64url"),
  };
  await page.evaluate(
    (json) => {
      Object.defineProperty(Notification, "permission", { value: "default" });
      PushManager.prototype.subscribe = async () =>
        ({ toJSON: () => json }) as unknown as PushSubscription;
    },
    { endpoint: "http://127.0.0.1:1/push", keys },
  );
  const devices = async () => JSON.stringify(await user.http.get("/v1/devices"));

  await expect(tab.button("Notify me")).toHaveCount(0);
  await tab.sendMessage("Wake me at six");
  await expect(tab.button("Notify me")).toBeVisible();
  await expect(tab.message("Wake me")).toHaveAttribute("aria-posinset");
  await tab.checkWideAndNarrow("notification offer");
  await tab.composer.press("Shift+Tab");
  await expect(tab.message("Wake me")).toBeFocused();
  await tab.press("Notify me");
  await expect.poll(devices).toContain("webpush");

  const { deliver, notifications } = await pushesTo(page, user.edge);
  for (const [content, line] of [
    [{}, "Farm | New message"],
    [{ sender: "rooster", body: "Six!" }, "Farm | \u2068rooster\u2069: Six!"],
    [{ sender: "rooster", body: "Five!", reason: "edited" }, "Farm | \u2068rooster\u2069: Five!"],
    [{ type: "clear", reason: "edited" }, "Farm | New message"],
  ] as const) {
    const data = {
      type: "message",
      conversation_id: id,
      seq: 2,
      tag: "t",
      badge: 1,
      ...content,
    };
    // The group's name reaches the cache a moment later.
    await expect(async () => {
      await deliver(data);
      await expect.poll(notifications, { timeout: 2_000 }).toEqual([line]);
    }).toPass({ timeout: 60_000 });
  }
  await other.post(id, "Six!");
  await expect.poll(notifications).toEqual([]);

  await tab.press("Settings");
  const [registered] = await Promise.all([
    page.waitForResponse((response) => /quiet_hours/.test(response.request().postData() ?? "")),
    tab.toggle("Quiet hours on this device", true),
  ]);
  expect(registered.ok()).toBe(true);
  await tab.press("Sign out", "Sign out");
  await expect(tab.button("Sign in")).toBeVisible();
  await expect.poll(devices).not.toContain("webpush");
});
