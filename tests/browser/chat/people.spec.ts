import { expect } from "@playwright/test";
import { Mesh } from "../support/mesh.ts";
import { Provider } from "../support/provider.ts";
import { test } from "./support/stage.ts";

test("a user is found by name, and their block visibly rejects messages and edits", async ({
  chat,
}) => {
  const [owner, seeker] = [chat.user("mia"), chat.user("ned")];
  const [mia, ned] = [await chat.signIn(owner), await chat.signIn(seeker)];
  const searchUsers = async (query: string) =>
    (await seeker.http.get("/v1/users", { query: { query } })).users;
  await expect.poll(() => searchUsers("ned")).toHaveLength(1);
  await mia.press("Settings");
  await mia.toggle("Send and see read receipts", false);
  expect((await owner.http.get("/v1/users/me")).settings.read_receipts).toBe(false);
  await mia.page.getByLabel("Show me as").selectOption("Do not disturb");
  await mia.page.getByLabel("Display name").fill("Amelia Stone");
  await mia.checkView("settings");
  await mia.press("Save profile");

  await expect.poll(() => searchUsers("amel")).toHaveLength(1);
  await ned.press("New conversation");
  await ned.page.getByLabel("Find people").fill("amel");
  await expect(ned.page.getByRole("option").first()).toContainText("Amelia Stone");
  await ned.checkView("new direct conversation");
  await ned.page.keyboard.press("Enter");
  await owner.http.patch("/v1/users/me", { body: { settings: { show_presence: "everyone" } } });
  await expect(ned.header).toContainText("Do not disturb");
  await ned.sendMessage("Knock");
  await mia.inboxRow("ned").click();
  await expect(mia.bodies).toHaveText(["Knock"]);
  await mia.press("Details", "Block");
  await expect(mia.page.getByText("You have blocked")).toBeVisible();
  await mia.checkView("blocked");

  await ned.messageAction("Knock", "More", "Edit");
  await ned.sendMessage("Knock knock");
  await expect(ned.page.getByRole("alert")).toContainText("Not changed");
  await expect(ned.bodies).toHaveText(["Knock"]);
  await ned.press("Discard");
  await ned.sendMessage("Sorry");
  await expect(ned.page.getByRole("alert")).toContainText("Not sent");
  await ned.checkView("refused message");
  await ned.press("Edit");
  await expect(ned.composer).toHaveValue("Sorry");
  await ned.sendMessage("So sorry");
  await expect(ned.page.getByRole("alert")).toContainText("So sorry");
  await mia.press("Unblock");
  await expect(mia.composer).toBeVisible();
  await ned.press("Retry");
  await expect(mia.bodies).toHaveText(["Knock", "So sorry"]);
});

test("a provider signs a user in, and their token is renewed without a reconnect", async ({
  chat,
}) => {
  const provider = await Provider.start({ tokenTtlS: 20 });
  const mesh = await Mesh.up({ world: provider.world() });
  try {
    provider.register(mesh);
    const ola = await chat.newDevice();
    const { page } = ola;
    let renewals = 0;
    page.on("websocket", (socket) =>
      socket.on("framereceived", ({ payload }) => {
        if (payload.includes('"token.renewed"')) renewals += 1;
      }),
    );
    await page.goto(mesh.region("eu-west").edge);
    const signUp = page.getByRole("link", { name: "Create an account with Example" });
    await expect(signUp).toHaveAttribute("href", /\/register$/);
    await ola.press("Sign in with Example");
    await provider.signIn(page, "ola");
    await expect(ola.connection).toContainText("Connected");
    const sockets = ola.sockets.length;
    expect(new URL(page.url()).search).toBe("");
    await ola.press("New conversation");
    await page.keyboard.type("pat\n");
    await expect.poll(() => renewals).toBeGreaterThan(0);
    await ola.sendMessage("Still me");
    await expect(ola.message("Still me")).toContainText("Saved");
    expect(ola.sockets).toHaveLength(sockets);
    const storedData = () =>
      page.evaluate(async () =>
        JSON.stringify([localStorage, sessionStorage, await indexedDB.databases()]),
      );
    expect(await storedData()).not.toContain("eyJ");

    // Right after a renewal, so that the reload cannot cut off a rotation of the refresh token.
    const before = renewals;
    await expect.poll(() => renewals).toBeGreaterThan(before);
    await page.reload();
    await expect(ola.connection).toContainText("Connected");
    await ola.press("Settings", "Sign out", "Sign out");
    await expect(ola.button("Sign in with Example")).toBeVisible();
    await expect.poll(storedData).not.toContain("ola");
    await ola.press("Sign in with Example");
    await expect(page.locator("[name=password]"), "the next person must sign in").toBeVisible();
  } finally {
    await mesh.stop();
    provider.stop();
  }
});
