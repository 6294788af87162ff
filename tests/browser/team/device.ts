// Drives Chromium or Firefox with Puppeteer, because Playwright needs a patched or newer Firefox.

import { execFileSync, execSync } from "node:child_process";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { expect } from "@playwright/test";
import { type Browser, type ElementHandle, launch, type Page } from "puppeteer-core";
import { launchOptions } from "../support/chromium.ts";

export const HOST = "chat.test";

/** Starts a browser that resolves `HOST` to loopback, and trusts the CA certificate `root`. */
export function launchBrowser(
  name: "Chromium" | "Firefox",
  home: string,
  root: string,
): Promise<Browser> {
  const database = join(home, ".pki/nssdb");
  mkdirSync(database, { recursive: true });
  const certutil = (...args: string[]) =>
    execFileSync("certutil", ["-d", `sql:${database}`, ...args]);
  certutil("-N", "--empty-password");
  certutil("-A", "-n", "Pebble", "-t", "C,,", "-i", root);
  const shared = { env: { PATH: process.env.PATH, HOME: home }, timeout: 120_000 };
  if (name === "Firefox")
    return launch({
      ...shared,
      browser: "firefox",
      executablePath: execSync("command -v firefox-esr", { encoding: "utf8" }).trim(),
      userDataDir: database,
      extraPrefsFirefox: { "network.dns.localDomains": HOST },
    });
  const args = [
    ...launchOptions.args,
    "--no-sandbox",
    `--host-resolver-rules=MAP ${HOST} 127.0.0.1`,
  ];
  return launch({ ...shared, ...launchOptions, args });
}

/** A tab with its own storage. */
export class Device {
  constructor(readonly page: Page) {}

  /** Clicks buttons or links in order. */
  async press(...names: string[]): Promise<void> {
    for (const name of names) {
      const click = async () => (await this.find("a, button", name)).click();
      await expect(click, name).toPass({
        timeout: 60_000,
      });
    }
  }

  /** Types into the labelled fields, and presses Enter. */
  async submit(values: Record<string, string>): Promise<void> {
    for (const [label, text] of Object.entries(values)) await this.type(label, text);
    await this.page.keyboard.press("Enter");
  }

  async type(label: string, text: string): Promise<void> {
    const field = await this.find("input, textarea", label);
    await field.evaluate((input) => input.select());
    await field.type(text);
  }

  /** Returns the link that a dialog shows, and closes the dialog. */
  async takeLink(): Promise<string> {
    const link = await (await this.find("input", "Link")).evaluate((input) => input.value);
    await this.press("Close");
    return link;
  }

  /** Waits for a text, also across a reload. */
  async shows(text: string, selector = "body"): Promise<void> {
    await this.page.bringToFront();
    const read = () =>
      this.page.$eval(selector, (it) => it.textContent.replace(/\p{Cf}/gu, "")).catch(String);
    await expect.poll(read, { timeout: 60_000 }).toContain(text);
  }

  async showsPicture(): Promise<void> {
    await this.page.bringToFront();
    const width = () => document.querySelector<HTMLImageElement>(".attachments img")?.naturalWidth;
    await expect.poll(() => this.page.evaluate(width), { timeout: 60_000 }).toBeTruthy();
  }

  /** Runs an action, and waits for the reload that it causes. */
  async reloadsAfter(action: () => Promise<void>): Promise<void> {
    await this.page.evaluate(() => Reflect.set(window, "isOld", true));
    await action();
    await this.page.bringToFront();
    const isOld = () => this.page.evaluate(() => "isOld" in window).catch(String);
    await expect.poll(isOld, { timeout: 180_000 }).toBe(false);
  }

  /** Waits for the last visible element that has a line or a label that starts with `name`. */
  private async find(selector: string, name: string): Promise<ElementHandle<HTMLInputElement>> {
    const search = (selector: string, name: string) =>
      [
        ...(document.querySelector("dialog") ?? document).querySelectorAll<HTMLInputElement>(
          selector,
        ),
      ]
        .reverse()
        .find((element) => {
          // biome-ignore lint/performance/useDomNodeTextContent: it needs the rendered lines.
          const text = element.ariaLabel ?? (element.labels?.[0] ?? element).innerText;
          return (
            element.checkVisibility() && text.split("\n").some((line) => line.startsWith(name))
          );
        });
    // A click waits for a rendered frame, which a background tab may never produce.
    await this.page.bringToFront();
    // `waitForFunction` compiles a string inside the page, which the CSP may block.
    let found: unknown;
    await expect(async () => {
      found = (await this.page.evaluateHandle(search, selector, name)).asElement();
      expect(found !== null, `${name} is visible`).toBe(true);
    }).toPass({ timeout: 30_000 });
    return found as ElementHandle<HTMLInputElement>;
  }
}
