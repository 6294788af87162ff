import { readFile } from "node:fs/promises";
import { expect } from "@playwright/test";
import { test } from "./support/stage.ts";
import { Tab } from "./support/tab.ts";

/** Part of everything that the users write. */
const MARKER = "quince";

/** Records the URLs, request bodies and frames that leave a tab. */
function record({ page }: Tab, transmitted: string[]): void {
  page.on("request", (it) => {
    if (it.url().startsWith("http")) transmitted.push(`${it.url()} ${it.postData()}`);
  });
  page.on("websocket", (socket) =>
    socket.on("framesent", (it) => transmitted.push(`${it.payload}`)),
  );
}

async function openVerification(tab: Tab, user: string): Promise<string | null> {
  await tab.header.getByRole("button", { name: "End-to-end encrypted" }).click();
  await tab.page.getByRole("list", { name: "Devices" }).getByRole("button", { name: user }).click();
  return tab.dialog.locator(".safety-number").textContent();
}

test("an encrypted conversation works across tabs and devices, and no text reaches the server", async ({
  chat,
}) => {
  const [user, other] = [chat.user("ines"), chat.user("omar", "us-east")];
  await other.post(await other.createGroup("Plaza", [user]), "In the open");
  const [ines, omar] = [await chat.signIn(user), await chat.signIn(other)];
  const transmitted: string[] = [];
  for (const tab of [ines, omar]) {
    record(tab, transmitted);
    await tab.page.reload();
    await tab.inboxRow("Plaza").click();
    await expect(tab.bodies).toHaveText(["In the open"]);
  }
  const loadsMls = () => transmitted.some((it) => it.includes("/mls.js"));
  expect(loadsMls()).toBe(false);

  await ines.press("New conversation", "Group");
  await ines.toggle("End-to-end encryption", true);
  await ines.dialog.getByLabel("Name", { exact: true }).fill("Orchard");
  await ines.dialog.getByRole("combobox").first().fill("omar");
  await ines.checkWideAndNarrow("new encrypted group");
  await ines.press("Create");
  await omar.inboxRow("Orchard").click();
  await expect(omar.inboxRow("Orchard").getByLabel("End-to-end encrypted")).toBeVisible();
  expect(await openVerification(ines, "omar")).toEqual(await openVerification(omar, "ines"));
  expect(loadsMls()).toBe(true);
  await omar.checkWideAndNarrow("safety number");
  await omar.press("Mark as verified");
  await expect(omar.page.getByRole("list", { name: "Devices" })).toContainText(
    "1 device · Verified",
  );
  await omar.checkWideAndNarrow("encrypted details");
  await omar.press("Close");
  await ines.press("Close", "Close");

  const first = `Ask @${MARKER}7 about https://${MARKER}.example`;
  await ines.sendMessage(first);
  await expect(omar.bodies).toHaveText([first]);
  await omar.sendMessage(`A ${MARKER} tart`);
  await omar.messageAction("tart", "More", "Edit");
  await omar.sendMessage(`A ${MARKER} pie`);
  const buffer = await ines.page.screenshot({ clip: { x: 0, y: 0, width: 400, height: 200 } });
  const [chooser] = await Promise.all([
    ines.page.waitForEvent("filechooser"),
    ines.press("Attach files"),
  ]);
  await chooser.setFiles([
    { name: `${MARKER}.png`, mimeType: "image/png", buffer },
    { name: `${MARKER}.txt`, mimeType: "text/plain", buffer: Buffer.from(`${MARKER} jam`) },
  ]);
  await ines.sendMessage("Recipes");
  await expect(omar.button(`${MARKER}.png`).locator("img")).toHaveJSProperty("naturalWidth", 400);
  const [download] = await Promise.all([
    omar.page.waitForEvent("download"),
    omar.feed.locator(".file").click(),
  ]);
  expect(await readFile(await download.path(), "utf8")).toBe(`${MARKER} jam`);

  // The second tab reads history from the shared key store, and takes over when the first closes.
  const second = new Tab(await ines.page.context().newPage());
  record(second, transmitted);
  await second.page.goto(ines.page.url());
  const texts = [first, `A ${MARKER} pie`, "Recipes", "From the second tab"];
  await expect(second.bodies).toHaveText(texts.slice(0, 3));
  await ines.page.close();
  await second.sendMessage("From the second tab");
  await expect(omar.bodies).toHaveText(texts);

  await omar.page.keyboard.press("Control+f");
  await omar.dialog.getByRole("searchbox").fill(`${MARKER} ask`);
  await expect(omar.dialog.getByRole("listitem")).toHaveCount(1);
  await omar.checkWideAndNarrow("local search");
  await omar.toggle("Search encrypted conversations", false);
  await expect(omar.dialog.getByRole("searchbox")).toHaveValue("");
  await omar.press("Close");
  await omar.messageAction("Recipes", "More", "Forward");
  await expect(omar.dialog.getByRole("listitem")).toHaveText([/Orchard/]);
  await omar.press("Close");

  const phone = await chat.signIn(user);
  record(phone, transmitted);
  await phone.inboxRow("Orchard").click();
  await expect(phone.bodies).toHaveText(texts.map(() => /sent before this device joined/));
  await expect(omar.page.locator(".device-warnings")).toContainText(/ines. has a new device/);
  await omar.checkWideAndNarrow("changed devices");
  await phone.checkWideAndNarrow("undecryptable messages");
  await omar.press("Dismiss");
  await expect(omar.page.locator(".device-warnings")).toBeEmpty();

  await second.press("Settings", "End-to-end encryption", "Create a backup");
  await expect(second.dialog.locator(".safety-number")).toHaveText(/^(\w{4} ){8}$/);
  await second.checkWideAndNarrow("encryption settings");
  await expect(phone.bodies).toHaveText(texts);
  await expect(phone.page.locator(".inbox-row")).toHaveCount(2);

  await omar.messageAction("Ask", "More", "Report");
  await omar.press("Send report");
  await expect(omar.dialog).toContainText("Thank you");
  expect(transmitted.filter((it) => it.includes('"franking"'))).toHaveLength(1);
  expect(transmitted.filter((it) => it.includes(MARKER))).toEqual([]);
  await omar.press("Close");
  await omar.inboxRow("Plaza").click();
  await omar.sendMessage(`${MARKER} as a control`);
  await expect.poll(() => transmitted.some((it) => it.includes(MARKER))).toBe(true);
});
