import { expect } from "@playwright/test";
import { Tab } from "./support/tab.ts";
import { PASSWORD, test } from "./support/team.ts";

const MINUTE_MS = 60_000;
const REFRESH = "**/v1/login/refresh";

test("tabs share one refresh, and neither an outage nor a lost login loses a draft", async ({
  chat,
  team,
}) => {
  const api = await team.register("ann", "Ann Archer");
  const first = await team.signIn(await chat.newDevice(), "ann");
  const context = first.page.context();
  const second = new Tab(await context.newPage());
  await first.inboxRow("general").click();
  await first.composer.fill("Half a thought");
  let refreshes = 0;
  context.on("request", (request) => {
    refreshes += Number(request.url().endsWith("/refresh"));
  });
  const wakeAfter = async (minutes: number) => {
    for (const { page } of [first, second]) await page.goto("about:blank");
    await context.clock.setSystemTime(Date.now() + minutes * MINUTE_MS);
    await Promise.all([first, second].map(({ page }) => page.goto(team.url)));
  };
  await wakeAfter(90);
  for (const tab of [first, second]) await expect(tab.connection).toContainText("Connected");
  expect(refreshes).toBe(1);

  await context.route(REFRESH, (route) => route.fulfill({ status: 502 }));
  await wakeAfter(180);
  await expect(first.connection).toContainText("Offline");
  await context.unroute(REFRESH);
  await expect(first.connection).toContainText("Connected");

  // As after a restore, the server knows the account but not the login.
  await context.route(REFRESH, (route) =>
    route.continue({ postData: route.request().postData()?.replace(".", ".lost") }),
  );
  await wakeAfter(270);
  for (const { page } of [first, second]) await expect(page.getByText("has expired")).toBeVisible();
  await context.unroute(REFRESH);
  await first.checkWideAndNarrow("password sign-in");
  await first.submit({ Username: "Ann", Password: PASSWORD });
  await first.inboxRow("general").click();
  await expect(first.composer).toHaveValue("Half a thought");
  const { devices } = await api.get("/v1/devices");
  expect(devices.filter(({ device_id }) => device_id.startsWith("web-"))).toHaveLength(1);
});

test("removing a device and signing out delete its data, but a new password does not", async ({
  chat,
  team,
}) => {
  const api = await team.register("ann", "Ann Archer");
  const laptop = await team.signIn(await chat.newDevice(), "ann");
  const withKeys = async () => (await api.get("/v1/identity")).devices.filter((it) => !it.deleted);
  await expect.poll(withKeys).toHaveLength(1);
  const phone = await team.signIn(await chat.newDevice(), "ann");
  const expectWiped = async (tab: Tab, notices: string[]) => {
    await expect(tab.button("Sign in")).toBeVisible();
    await expect(tab.page.getByRole("status")).toHaveText(notices.map((text) => RegExp(text)));
    await expect.poll(() => tab.storageNames()).not.toContain("acc_");
  };
  await phone.inboxRow("general").click();
  await phone.composer.fill("A private draft");
  await phone.page.goto("about:blank");
  await laptop.press("Settings", "Sign out: Chrome on Linux");
  await laptop.checkWideAndNarrow("devices");
  await laptop.press("Confirm");
  await expect(laptop.button("Sign out: Chrome on Linux")).toHaveCount(0);
  await phone.page.goto(team.url);
  await expectWiped(phone, ["was signed out"]);

  await team.signIn(phone, "ann");
  await phone.inboxRow("general").click();
  await phone.composer.fill("Another draft");
  await expect.poll(withKeys).toHaveLength(2);
  await laptop.press("Change password");
  await laptop.submit({ "Current password": "wrong", "New password": "lantern meadow copper" });
  await expect(laptop.dialog).toContainText("The current password is wrong");
  await laptop.checkWideAndNarrow("change password");
  await laptop.submit({ "Current password": PASSWORD });
  await laptop.press("Done");
  await expect(phone.page.getByText("has expired")).toBeVisible();
  await laptop.inboxRow("general").click();
  await laptop.sendMessage("Still here");
  await expect(laptop.message("Still here")).toHaveAttribute("aria-posinset");
  await laptop.press("Settings");
  // The phone has no login, but stays listed with its encryption keys so that it can be removed.
  await expect(laptop.dialog.getByText("Chrome on Linux")).toHaveCount(2);
  await laptop.press("Sign out", "Sign out");
  await expectWiped(laptop, []);

  await phone.submit({ Username: "ann", Password: "lantern meadow copper" });
  await phone.inboxRow("general").click();
  await expect(phone.composer).toHaveValue("Another draft");
});

test("a browser that was wiped without a token removes its old device at the next sign-in", async ({
  chat,
  team,
}) => {
  const admin = await team.register("ann", "Ann Archer");
  const api = await team.register("bob", "Bob Baker");
  const { user_id } = await api.get("/v1/users/me");
  const laptop = await team.signIn(await chat.newDevice(), "bob");
  await expect.poll(async () => (await api.get("/v1/identity")).devices).toHaveLength(1);
  const [wiped] = (await api.get("/v1/identity")).devices;
  await admin.post("/v1/users/{user}/sign-out", { path: { user: user_id } });
  await expect(laptop.button("Sign in")).toBeVisible();
  await team.signIn(laptop, "bob");
  const query = () => admin.post("/v1/identities/query", { body: { user_ids: [user_id] } });
  await expect
    .poll(async () => (await query()).identities[0]?.deleted_devices)
    .toEqual([wiped?.device_id]);
});
