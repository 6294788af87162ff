// `<hearth-chat>` as a module on a plain HTTP site, in two browsers that block third-party storage.

import { execSync } from "node:child_process";
import { expect } from "@playwright/test";
import { type Browser, type Frame, launch, type Page } from "puppeteer-core";
import { launchOptions } from "../support/chromium.ts";
import { INSECURE_HOST, type Shop, test } from "./shop.ts";

const OTHER_HOST = "other.test";
const HIDING_STYLES = ["display: none", "visibility: hidden", "height: 0", "margin-top: 300vh"];

function launchBrowser(name: string): Promise<Browser> {
  if (name === "Firefox")
    return launch({
      timeout: 120_000,
      browser: "firefox",
      executablePath: execSync("command -v firefox-esr", { encoding: "utf8" }).trim(),
      extraPrefsFirefox: {
        "network.dns.localDomains": `${INSECURE_HOST},${OTHER_HOST}`,
        "network.cookie.cookieBehavior": 1,
      },
    });
  const args = [
    "--no-sandbox",
    "--host-resolver-rules=MAP *.test 127.0.0.1",
    "--test-third-party-cookie-phaseout",
  ];
  return launch({ timeout: 120_000, ...launchOptions, args: [...launchOptions.args, ...args] });
}

for (const name of ["Chromium", "Firefox"]) {
  test.describe(name, () => {
    let browser: Browser;
    let page: Page;
    let problems: unknown[];
    test.beforeAll(async () => {
      browser = await launchBrowser(name);
    });
    test.afterAll(() => browser.close());
    test.beforeEach(async () => {
      page = await browser.newPage();
      problems = [];
      page.on("pageerror", (error) => problems.push(error));
    });
    test.afterEach(() => page.close());

    test("the element follows its token function", async ({ shop }) => {
      await followsTokens(page, shop, `${name}-ann`);
      expect(problems).toEqual([]);
    });
    test("a hidden element reads nothing, and leaves the page alone", async ({ shop }) => {
      await staysPassive(page, shop, `${name}-ben`);
      expect(problems).toEqual([]);
    });
    test("elements can be changed, moved and repeated", async ({ shop }) => {
      await survivesChanges(page, shop, `${name}-cat`);
      expect(problems).toEqual([]);
    });
    test("another origin cannot embed the chat", ({ shop }) => refusesOthers(page, shop));
  });
}

async function followsTokens(page: Page, shop: Shop, user: string): Promise<void> {
  const id = await openOrder(page, shop, user);
  const fail = () => {
    chat.token = () => Promise.reject(new Error("the backend is down"));
  };
  await page.evaluate(fail);
  await showing(page, "not available");
  expect(await page.evaluate(() => errors)).toContain("token_failed");
  const issued = shop.issued.length;
  await signIn(page, user, 8);
  await (await showing(page, "Paid")).type("textarea", "Thanks");
  await expect.poll(() => shop.issued.length).toBeGreaterThan(issued + 3);

  // The chat is hidden while the user is unknown, and keeps its draft for the same user.
  await page.evaluate(fail);
  await showing(page, "not available");
  await signIn(page, user);
  await (await showing(page, "Paid")).type("textarea", "\n");
  await expect.poll(() => shop.app.history(id)).toEqual(["Paid", "Thanks"]);

  await signIn(page, "stranger");
  await showing(page, "You are not in this conversation");
  await expect.poll(() => page.evaluate(() => errors)).toContain("not_found");
  await page.evaluate(() => Reflect.set(chat, "token", null));
  expect(await page.evaluate(() => chat.shadowRoot?.childElementCount)).toBe(0);
}

async function staysPassive(page: Page, shop: Shop, user: string): Promise<void> {
  const id = await openOrder(page, shop, user);
  const hostState = () => [document.activeElement?.tagName, scrollY, history.length];
  const before = await page.evaluate(hostState);
  const unread = async () =>
    (await shop.actingAs(user).http.get("/v1/inbox")).conversations[0]?.unread;
  for (const [index, style] of HIDING_STYLES.entries()) {
    await setAttributes(page, { style });
    await (index === 0 ? signIn(page, user) : shop.app.post(id, style));
    await expect.poll(() => page.title(), style).toBe("1 unread");
    // A receipt for the first message would be due before the second is counted.
    await shop.app.post(id, "Still there?");
    await expect.poll(() => page.title(), style).toBe("2 unread");
    await expect.poll(unread, style).toBe(2);
    expect(await page.evaluate(hostState), style).toEqual(before);
    await setAttributes(page, { style: "height: 560px" });
    await expect.poll(unread, style).toBe(0);
    await expect.poll(() => page.title(), style).toBe("0 unread");
  }
}

async function survivesChanges(page: Page, shop: Shop, user: string): Promise<void> {
  const id = await openOrder(page, shop, user);
  const members = [shop.actingAs(user)];
  const vault = await shop.app.createGroup("Vault", members, { encryption: "mls" });
  await signIn(page, user);
  await showing(page, "Paid");
  await setAttributes(page, { conversation: vault });
  await showing(page, "end-to-end encrypted and cannot be shown");
  await setAttributes(page, { conversation: "no/such id", lang: "de" });
  await showing(page, "Du bist nicht in dieser Unterhaltung");
  await setAttributes(page, { conversation: id, lang: "ar", theme: "dark", style: "width: 380px" });
  await page.evaluate(() => {
    const inbox = Object.assign(document.createElement("hearth-chat"), { token: chat.token });
    inbox.style.cssText = "width: 380px; --hearth-background: #eef4ff; --hearth-accent: navy";
    document.body.style.display = "flex";
    document.body.replaceChildren(inbox, chat);
  });
  await showing(page, "Vault");
  await (await showing(page, "رسمي")).type("textarea", "Hello\n");
  await showing(page, /You.*Hello/s);
  const directory = process.env.HEARTH_SCREENSHOTS;
  if (directory) await page.screenshot({ path: `${directory}/element, ${user}.png` });
}

async function refusesOthers(page: Page, shop: Shop): Promise<void> {
  const issued = shop.issued.length;
  await page.goto(`${shop.origin(OTHER_HOST)}/?user=eve`);
  // This frame claims to be in an allowed page.
  await page.evaluate((src) => {
    const frame = Object.assign(document.createElement("iframe"), { src });
    const { port1, port2 } = new MessageChannel();
    port1.onmessage = () => errors.push("answered");
    frame.onload = () => frame.contentWindow?.postMessage("hearth-chat", "*", [port2]);
    document.body.append(frame);
  }, `${shop.edge}/embed?origin=${shop.origin()}`);
  await expect
    .poll(() => page.evaluate(() => errors), { timeout: 45_000 })
    .toEqual(["load_failed"]);
  expect(shop.issued).toHaveLength(issued);
}

async function openOrder(page: Page, shop: Shop, user: string): Promise<string> {
  const id = await shop.app.createGroup("Order", [shop.actingAs(user)]);
  await shop.app.post(id, "Paid");
  await page.goto(`${shop.origin(INSECURE_HOST)}/?type=module&conversation=${id}`);
  await page.bringToFront();
  await page.click("input");
  return id;
}

function signIn(page: Page, user: string, ttlS = 3_600): Promise<unknown> {
  return page.evaluate((user, ttlS) => Reflect.set(chat, "token", tokenOf(user, ttlS)), user, ttlS);
}

function setAttributes(page: Page, attributes: Record<string, string>): Promise<void> {
  return page.evaluate((all) => {
    for (const [name, value] of Object.entries(all)) chat.setAttribute(name, value);
  }, attributes);
}

/** Waits for a frame that contains the text. */
async function showing(page: Page, text: string | RegExp): Promise<Frame> {
  let found: Frame | undefined;
  await expect(async () => {
    const frames = page.mainFrame().childFrames();
    const texts = await Promise.all(
      frames.map((it) => it.evaluate(() => document.body.textContent).catch(String)),
    );
    found = frames[texts.findIndex((it) => it.match(text))];
    expect(found !== undefined, `${text} in ${texts}`).toBe(true);
  }).toPass({ timeout: 60_000 });
  return found as Frame;
}
