import { readFile } from "node:fs/promises";
import { expect } from "@playwright/test";
import {
  openVerification,
  publishedDevice,
  record,
  shownCode,
  startEncryptedDirect,
  warnings,
} from "./support/encryption.ts";
import { pushesTo } from "./support/pushes.ts";
import { test } from "./support/stage.ts";
import { Tab } from "./support/tab.ts";

/** Part of everything that the users write. */
const MARKER = "quince";
const HOUR_MS = 3_600_000;

test("an encrypted conversation works across tabs, approved devices and a fast clock, and no text reaches the server", async ({
  chat,
}) => {
  const [user, other] = [chat.user("ines"), chat.user("omar", "us-east")];
  await other.post(await other.createGroup("Plaza", [user]), "In the open");
  const [ines, omar] = [await chat.newDevice(), await chat.newDevice()];
  const transmitted: string[] = [];
  for (const tab of [ines, omar]) record(tab, transmitted);
  await omar.page.clock.setSystemTime(Date.now() + 2 * HOUR_MS);
  await chat.signIn(user, undefined, { device: ines });
  await chat.signIn(other, undefined, { device: omar });
  await publishedDevice(other);

  await ines.press("New conversation", "Group");
  await ines.toggle("End-to-end encryption", true);
  await ines.dialog.getByLabel("Name", { exact: true }).fill("Orchard");
  await ines.dialog.getByRole("combobox").first().fill("omar");
  await ines.checkWideAndNarrow("new encrypted group");
  await ines.press("Create");
  await omar.inboxRow("Orchard").click();
  await expect(omar.inboxRow("Orchard").getByLabel("End-to-end encrypted")).toBeVisible();
  expect(await openVerification(ines, "omar")).toEqual(await openVerification(omar, "ines"));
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

  const phone = await chat.newDevice();
  const fromPhone: string[] = [];
  for (const list of [transmitted, fromPhone]) record(phone, list);
  await chat.signIn(user, undefined, { device: phone });
  await expect(phone.button("Set up this device")).toBeVisible();
  await phone.checkWideAndNarrow("unapproved device");
  await phone.inboxRow("Orchard").click();
  await omar.sendMessage("Anyone?");
  texts.push("Anyone?");
  await expect(omar.message("Anyone?")).toContainText("Read by");
  await expect(phone.bodies).toHaveText(texts.map(() => /until this device is approved/));
  await phone.sendMessage("From the phone");
  await expect(phone.message("From the phone")).toContainText("Waiting until this device");
  await phone.press("Set up this device");
  const code = await shownCode(phone);
  await phone.checkWideAndNarrow("approval code");

  await second.press("Settings", "End-to-end encryption");
  await expect(second.dialog.getByRole("listitem")).toHaveText([/This device/, /Not approved/]);
  await second.submit({ "Code on the new device": [...code].reverse().join("") });
  await expect(second.dialog.getByRole("alert")).toContainText("None of your devices");
  await second.checkWideAndNarrow("encryption settings");
  const id = phone.page.url().split("/").at(-1) ?? "";
  const writes = /receipt\.send|POST \S+\/receipts|message\.send/;
  expect(fromPhone.filter((it) => it.includes(id) && writes.test(it))).toEqual([]);
  await second.submit({ "Code on the new device": code });
  await expect(phone.dialog).toContainText("This device is approved");
  await phone.press("Close");
  for (const tab of [phone, omar])
    await expect(tab.bodies).toHaveText([...texts, "From the phone"]);
  await expect(phone.page.locator(".inbox-row")).toHaveCount(2);
  await expect(omar.page.locator(".alarm, .delivery-warning")).toHaveCount(0);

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

test("a first message is readable, a recovery code outlives a sign-out, and new keys need confirmation", async ({
  chat,
}) => {
  const [user, other] = [chat.user("petra"), chat.user("tariq")];
  const [petra, tariq] = [await chat.signIn(user), await chat.signIn(other)];
  const signInAgain = async () => {
    await tariq.submit({ "Your name": other.id });
    await expect(tariq.connection).toContainText("Connected");
  };

  // Tariq has signed out and in, has never used encryption, and is offline.
  const firstDevice = await publishedDevice(other);
  await tariq.press("Settings", "Sign out", "Sign out");
  await signInAgain();
  expect(await publishedDevice(other)).not.toBe(firstDevice);
  await expect(tariq.page.locator("body")).not.toContainText(/encrypt|recovery/i);
  await tariq.page.goto("about:blank");
  await startEncryptedDirect(petra, "tariq");
  await petra.sendMessage("First");
  await expect(petra.message("First")).toHaveAttribute("aria-posinset");
  await tariq.page.addInitScript("navigator.storage.persist = async () => false");
  await tariq.page.goto(petra.page.url());
  await expect(tariq.bodies).toHaveText(["First"]);
  await expect(warnings(tariq)).toContainText("refused permanent storage");
  await expect(petra.message("First")).toContainText("Read by");
  await openVerification(petra, "tariq");
  await petra.press("Mark as verified");

  await tariq.press("Settings", "Sign out");
  await expect(tariq.dialog).toContainText("your only approved device");
  await tariq.press("Create a recovery code");
  const code = await shownCode(tariq);
  await tariq.checkWideAndNarrow("last device");
  await tariq.press("Sign out");
  await signInAgain();
  await petra.sendMessage("Second");
  await expect(petra.message("Second")).toContainText(/Waiting for .tariq. to set up/);
  await tariq.press("Set up this device");
  await tariq.submit({ "Recovery code": code });
  await expect(tariq.dialog).toContainText("The backup was restored");
  await tariq.press("Close");
  await tariq.inboxRow("petra").click();
  await expect(tariq.bodies).toHaveText(["First", "Second"]);

  const thief = await chat.signIn(other);
  await thief.press("Set up this device", "Start over with new keys", "Start over with new keys");
  await expect(warnings(petra)).toContainText("has changed since you verified it");
  await petra.press("Close");
  await petra.sendMessage("Third");
  await expect(petra.message("Third")).toContainText("Waiting for you to review");
  await petra.checkWideAndNarrow("changed safety number");
  await expect(warnings(tariq)).toContainText("Your encryption keys were replaced");
  await tariq.press("Review");
  await tariq.checkWideAndNarrow("replaced keys");
  await tariq.press("It was not me: restore my keys");
  await expect(tariq.bodies).toHaveText(["First", "Second", "Third"]);
  await thief.inboxRow("petra").click();
  await expect(thief.bodies).toHaveText([/cannot be/, /cannot be/, /cannot be/]);
  await thief.page.close();

  await tariq.press("Start over with new keys", "Start over with new keys");
  await expect(tariq.dialog).toHaveCount(0);
  await tariq.sendMessage("Fourth");
  await expect(petra.bodies.last()).toContainText("hidden until you verify or accept");
  await petra.press("Accept without verifying");
  await petra.sendMessage("Fifth");
  for (const tab of [petra, tariq])
    await expect(tab.bodies).toHaveText(["First", "Second", "Third", "Fourth", "Fifth"]);
});

test("the sender sees who cannot read a message, and a server can neither drop the encryption nor forge text", async ({
  chat,
}) => {
  const [user, other] = [chat.user("wilma"), chat.user("sven")];
  const id = await user.createGroup("Cellar", [other], { encryption: "mls" });
  const wilma = await chat.signIn(user, id);
  const { page } = wilma;
  await expect(warnings(wilma)).toContainText(/No device is set up .* .sven/);
  await wilma.sendMessage("Too early");
  await expect(wilma.message("Too early")).toContainText(/sven. cannot read this message/);
  const sven = await chat.signIn(other, id);
  await expect(warnings(wilma)).toContainText(/sven. can now read new messages/);
  await wilma.sendMessage("In time");
  await expect(wilma.message("In time").getByLabel(/Read by/)).toBeVisible();
  await expect(wilma.message("Too early").getByLabel(/Read by|Delivered/)).toHaveCount(0);
  await wilma.checkWideAndNarrow("unreadable message");
  await wilma.press("Details", "Reset the encryption", "Reset the encryption");
  await expect(wilma.dialog).toHaveCount(0);
  await wilma.sendMessage("Afresh");
  await expect(sven.bodies).toHaveText([/before this device joined/, "In time", "Afresh"]);
  await sven.page.close();

  // The server adds text, hides a member, and presents the group as a direct conversation.
  const forged = { body: MARKER, preview: MARKER, snippet: MARKER, username: MARKER };
  const reactions = [{ emoji: MARKER, count: 1, me: false }];
  await page.route(
    /\/v1\/(inbox|search|groups\/\w+|conversations\/\w+\/messages)(\?|$)/,
    async (route) => {
      const json = await (await route.fetch()).json();
      for (const row of json.conversations ?? [])
        Object.assign(row, {
          kind: "direct",
          counterpart: "sven",
          last: { ...row.last, ...forged },
        });
      for (const message of json.messages ?? []) Object.assign(message, forged, { reactions });
      json.hits?.push({
        conversation_id: id,
        seq: 1,
        sender: "sven",
        ts_ms: 1,
        highlights: [],
        ...forged,
      });
      if (json.members) json.member_count = json.members.length = 1;
      await route.fulfill({ json });
    },
  );
  await page.evaluate(async () => {
    for (const { name } of await indexedDB.databases())
      if (name?.endsWith("/cache")) indexedDB.deleteDatabase(name);
  });
  await page.reload();
  await expect(wilma.bodies).toHaveText(["Too early", "In time", "Afresh"]);
  await expect(wilma.inboxRow("Cellar")).toContainText("Encrypted message");
  await expect(wilma.header).toContainText("2 members");
  await expect(wilma.message("In time").getByLabel(/Read by/)).toBeVisible();
  await expect(wilma.message("Too early").getByLabel(/Read by|Delivered/)).toHaveCount(0);
  await page.keyboard.press("Control+f");
  await wilma.toggle("Search encrypted conversations", false);
  await wilma.dialog.getByRole("searchbox").fill("anything");
  await expect(wilma.dialog).toContainText("Nothing found");
  await expect(page.locator("body")).not.toContainText(MARKER);
  await wilma.press("Close");
  await page.unrouteAll({ behavior: "ignoreErrors" });

  await page.context().grantPermissions(["notifications"]);
  const { deliver, notifications } = await pushesTo(page, user.edge);
  await deliver({ type: "message", conversation_id: id, seq: 9, badge: 1, body: MARKER });
  await expect.poll(notifications).toEqual([expect.not.stringContaining(MARKER)]);

  // The server ignores `encryption`, and then returns the conversation with somebody else.
  const url = page.url();
  let change: object = { encryption: undefined };
  await page.route(/\/v1\/(conversations|groups)$/, (route) =>
    route.continue({ postData: { ...route.request().postDataJSON(), ...change } }),
  );
  await startEncryptedDirect(wilma, "sven");
  await expect(wilma.dialog).toContainText("did not create an encrypted conversation");
  await wilma.press("Group");
  await wilma.submit({ Name: "Attic" });
  await expect(wilma.dialog.locator("form")).toContainText("did not create an encrypted");
  await expect(wilma.inboxRow("Attic")).toBeVisible();
  await expect(page.locator(".inbox-row").getByLabel("End-to-end encrypted")).toHaveCount(1);
  expect(page.url()).toBe(url);
  await wilma.press("Close");
  change = { user_id: "mallory" };
  await startEncryptedDirect(wilma, "sven");
  await expect(page.locator("body")).toContainText("somebody other than the person shown");
});

test("encrypted messages stay readable after the browser has closed its databases", async ({
  chat,
}) => {
  const [user, other] = [chat.user("ilka"), chat.user("odin")];
  const odin = await chat.newDevice();
  await odin.page.addInitScript(`
    const transaction = IDBDatabase.prototype.transaction;
    globalThis.databases = new Set();
    IDBDatabase.prototype.transaction = function (...args) {
      if (this.name.startsWith("hearth-keys")) databases.add(this);
      return transaction.apply(this, args);
    };
  `);
  const ilka = await chat.signIn(user);
  await chat.signIn(other, undefined, { device: odin });
  await publishedDevice(other);
  await startEncryptedDirect(ilka, "odin");
  await ilka.sendMessage("Before");
  await odin.inboxRow("ilka").click();
  await expect(odin.bodies).toHaveText(["Before"]);
  await odin.page.evaluate("databases.forEach((database) => database.close())");
  await ilka.sendMessage("After");
  await expect(odin.bodies).toHaveText(["Before", "After"]);
});
