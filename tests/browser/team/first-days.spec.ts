// A team's first days on `hearth up --url`, in two browsers that verify its ACME certificate.

import { spawnSync } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "@playwright/test";
import { NARROW, WIDE } from "../chat/support/tab.ts";
import { freePort, Mesh, ROOT } from "../support/mesh.ts";
import { Device, HOST, launchBrowser } from "./device.ts";
import { startPebble } from "./pebble.ts";

const PASSWORD = "kettle orbit walnut";
const NEW_PASSWORD = "lantern meadow copper";
const SECRET = "The door code is 4711";
const PROGRAMS = ["certutil", "curl", "firefox-esr", "openssl", "pebble"];

test.skip(
  !process.env.HEARTH_CI && spawnSync("which", PROGRAMS).status !== 0,
  "apt-get install curl firefox-esr libnss3-tools openssl pebble",
);

const cleanUps: (() => unknown)[] = [];
test.afterEach(async () => {
  while (cleanUps.length > 0) await cleanUps.pop()?.();
});

for (const name of ["Chromium", "Firefox"] as const) {
  test(`a team starts, loses a password, a phone and its disk, and carries on in ${name}`, async () => {
    test.slow();
    const directory = await mkdtemp(join(tmpdir(), "hearth-"));
    cleanUps.push(() => rm(directory, { recursive: true, maxRetries: 5 }));
    const port = await freePort();
    const pebble = await startPebble(directory, port);
    cleanUps.push(pebble.stop);
    const url = `https://${HOST}:${port}`;
    const server = await Mesh.team(url, pebble.args);
    cleanUps.push(() => server.stop());
    const browser = await launchBrowser(name, directory, pebble.root);
    cleanUps.push(() => browser.close());
    const errors: unknown[] = [];
    const open = async (link: string, viewport = WIDE) => {
      const page = await (await browser.createBrowserContext()).newPage();
      page.on("pageerror", (error) => errors.push(error));
      await page.setViewport(viewport);
      await page.goto(link);
      return new Device(page);
    };

    const ann = await register(await open(server.setupUrl), "Ann Archer", "ann");
    await ann.press("Administration");
    const bob = await register(await open(await invite(ann)), "Bob Baker", "bob");
    const cat = await register(await open(await invite(ann)), "Cat Cooper", "cat");
    await sharePicture(bob, cat);
    await mentionInThread(bob, cat);
    await writeEncrypted(bob, cat);

    // Bob forgets his password.
    await ann.press("Groups", "People", "Bob Baker", "Reset password");
    const laptop = await open(await ann.takeLink());
    await laptop.submit({ Username: "bob", "New password": NEW_PASSWORD });
    await laptop.shows("general");
    await bob.shows("has expired");
    await bob.submit({ Username: "bob", Password: PASSWORD });
    await bob.shows("Wrong username or password");

    // Cat loses her phone.
    const phone = await open(url, NARROW);
    await phone.submit({ Username: "cat", Password: PASSWORD });
    await approve(phone, cat);
    await phone.press("general");
    await phone.showsPicture();
    await cat.press("Settings", `Sign out: ${name === "Firefox" ? name : "Chrome"} on`, "Confirm");
    await phone.shows("This device was signed out");
    const databases = () =>
      phone.page.evaluate(async () => (await indexedDB.databases()).map(({ name }) => name));
    await expect.poll(databases).not.toContainEqual(expect.stringContaining("acc_"));

    await ann.press("Backups");
    await waitForBackup(ann);
    await ann.shows("Changes are backed up within seconds");
    // A page reloads when it learns of a restore.
    await laptop.reloadsAfter(() => server.restore());
    await laptop.press("general");
    await laptop.submit({ "Write a message": "We are back" });
    await bob.submit({ Username: "bob", Password: NEW_PASSWORD });
    await bob.press("general");
    await bob.showsPicture();
    await bob.press("1 reply");
    await bob.shows("which desk is yours?", "main");
    await cat.shows("We are back");
    expect(errors).toEqual([]);
  });
}

async function register(device: Device, name: string, username: string): Promise<Device> {
  await device.submit({ "Your name": name, Username: username, Password: PASSWORD });
  await device.shows(`Welcome, ${name}`);
  return device;
}

async function invite(admin: Device): Promise<string> {
  await admin.shows("Select a person");
  await admin.press("Invite people", "Create link");
  return admin.takeLink();
}

async function sharePicture(sender: Device, reader: Device): Promise<void> {
  await sender.press("general");
  await sender.shows("Say the first word");
  const chooser = await sender.page.$("input[type=file]");
  await chooser?.uploadFile(join(ROOT, "docs/images/chat.png"));
  await sender.submit({ "Write a message": "Our new office" });
  await reader.press("general");
  await reader.showsPicture();
}

async function mentionInThread(bob: Device, cat: Device): Promise<void> {
  const body = "article[aria-posinset] .body";
  await bob.shows("Our new office", body);
  await bob.showsPicture();
  await expect(() => bob.page.click(body)).toPass({ timeout: 60_000 });
  await bob.press("Reply in thread");
  await bob.type("Reply in thread", "@Cat");
  await bob.shows("Cat Cooper", "[role=listbox]");
  await bob.page.keyboard.press("Enter");
  await bob.page.keyboard.type("which desk is yours?\n");
  await cat.press("Mentions");
  await cat.shows("@Cat Cooper which desk is yours?", "main");
}

async function writeEncrypted(bob: Device, cat: Device): Promise<void> {
  await bob.press("New conversation", "End-to-end encryption");
  await bob.page.type("dialog [role=combobox]", "Cat");
  await bob.shows("Cat Cooper", "dialog [role=listbox]");
  await bob.page.keyboard.press("Enter");
  await bob.shows("Without a recovery code");
  await bob.submit({ "Write a message": SECRET });
  // The list of mentions also has a link with Bob's name.
  const row = ".inbox-row:has([aria-label*=encrypted i])";
  await cat.shows("Bob Baker", row);
  await cat.page.click(row);
  await cat.shows(SECRET, "main");
  await cat.press("Mentions");
}

async function approve(phone: Device, approved: Device): Promise<void> {
  await phone.press("Set up this device");
  await phone.shows("Never give this code");
  const code = await phone.page.$eval(".key-code", (it) => it.textContent);
  await approved.press("Settings", "End-to-end encryption");
  await approved.submit({ "Code on the new device": code });
  await phone.shows("This device is approved");
  await approved.press("Close");
  await phone.press("Close", "Bob Baker");
  await phone.shows(SECRET, "main");
  await phone.press("Back");
}

/** Waits until the backup includes everything up to now. */
async function waitForBackup(admin: Device): Promise<void> {
  const now = Date.now();
  await admin.page.waitForResponse(
    async (it) => it.url().endsWith("/v1/backups") && (await it.json()).last_success_ms > now,
  );
}
