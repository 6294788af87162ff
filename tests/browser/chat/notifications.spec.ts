import { expect } from "@playwright/test";
import { pushesTo } from "./support/pushes.ts";
import { test } from "./support/stage.ts";

test("a recall replaces the text of a deleted message and keeps a later one", async ({ chat }) => {
  const user = chat.user("recalled");
  const { page } = await chat.signIn(user, await user.createGroup("Farm", []));
  await page.context().grantPermissions(["notifications"]);
  const { deliver, notifications } = await pushesTo(page, user.edge);
  const show = (id: string, body: string) =>
    deliver({ type: "message", conversation_id: id, seq: 2, badge: 3, title: id, body });
  const sorted = async () => (await notifications()).sort();
  await show("a", "regretted");
  await show("b", "kept");
  await expect.poll(sorted).toEqual(["a | regretted", "b | kept"]);

  await deliver({ type: "clear", conversation_id: "a", seq: 2, badge: 2 });
  await deliver({ type: "clear", conversation_id: "b", seq: 1, badge: 2 });
  await deliver({ type: "badge", tag: "badge", badge: 1 });
  await show("a", "regretted");
  await show("c", "last");
  await expect.poll(sorted).toEqual(["a | Message deleted", "b | kept", "c | last"]);
  await deliver({ type: "badge", tag: "badge", badge: 0 });
  await expect.poll(sorted).toEqual([]);
});

test("a hidden tab goes away and comes back", async ({ chat }) => {
  const [user, other] = [chat.user("forgetful"), chat.user("observer")];
  const { page } = await chat.signIn(user, await user.createGroup("Farm", [other]));
  const { user_id: ids } = await user.http.get("/v1/users/me");
  const state = async () =>
    (await other.http.get("/v1/presence", { query: { ids } })).presence[0]?.state;
  for (const hidden of [true, false]) {
    await page.evaluate((value) => {
      Object.defineProperty(document, "hidden", { value, configurable: true });
      document.dispatchEvent(new Event("visibilitychange"));
    }, hidden);
    await expect.poll(state).toBe(hidden ? "away" : "online");
  }
});

test("the settings turn email digests on", async ({ chat }) => {
  const user = chat.user("subscriber");
  const tab = await chat.signIn(user, await user.createGroup("Farm", []));
  await tab.press("Settings");
  await tab.page.getByRole("switch", { name: "Email me missed" }).click();
  const isOn = async () => (await user.http.get("/v1/users/me")).settings.email_digest;
  await expect.poll(isOn).toBe(true);
  await tab.checkWideAndNarrow("email digest");
});
