// The tests share one mesh, and each test has its own users. A test fails on an uncaught error or a
// CSP violation in any of its tabs.

import { type Browser, type BrowserContext, test as base, expect } from "@playwright/test";
import { Mesh } from "../../support/mesh.ts";
import { Tab, WIDE } from "./tab.ts";
import { User } from "./user.ts";

class ChatFixture {
  readonly pageErrors: string[] = [];
  readonly devices: BrowserContext[] = [];

  constructor(
    private readonly browser: Browser,
    private readonly mesh: Mesh,
  ) {}

  user(id: string, region = "eu-west"): User {
    return new User(id, this.mesh.region(region).edge);
  }

  /** Opens a blank tab in a new browser context with its own storage. */
  async newDevice(): Promise<Tab> {
    const context = await this.browser.newContext({
      viewport: WIDE,
      locale: "en-GB",
      reducedMotion: "reduce",
    });
    this.devices.push(context);
    context.setDefaultTimeout(30_000);
    context.on("weberror", (webError) => this.pageErrors.push(String(webError.error().stack)));
    await context.addInitScript(() =>
      addEventListener("securitypolicyviolation", ({ violatedDirective, blockedURI }) => {
        if (location.pathname === "/")
          throw new Error(`CSP: ${violatedDirective} refused ${blockedURI}`);
      }),
    );
    // The notification prompt appears after an ack, and would shift the layout during a click.
    await context.addInitScript(
      'Object.defineProperty(Notification, "permission", { value: "denied" })',
    );
    return new Tab(await context.newPage());
  }

  /** Signs the user in, by default on a new device, and opens the conversation if one is given. */
  async signIn(
    user: User,
    conversation?: string,
    { admin = false, device }: { admin?: boolean; device?: Tab } = {},
  ): Promise<Tab> {
    const tab = device ?? (await this.newDevice());
    await tab.page.goto(`${user.edge}/${conversation ? `#/c/${conversation}` : ""}`);
    if (admin) await tab.toggle("As an administrator", true);
    await tab.page.getByLabel("Your name").fill(user.id);
    await tab.page.keyboard.press("Enter");
    await expect(tab.connection).toContainText("Connected");
    return tab;
  }
}

export const test = base.extend<{ chat: ChatFixture }, { mesh: Mesh }>({
  mesh: [
    // biome-ignore lint/correctness/noEmptyPattern: Playwright reads a fixture's needs from it.
    async ({}, use) => {
      const mesh = await Mesh.up();
      await use(mesh);
      await mesh.stop();
    },
    { scope: "worker" },
  ],
  chat: async ({ browser, mesh }, use) => {
    const chat = new ChatFixture(browser, mesh);
    await use(chat);
    for (const device of chat.devices) await device.close();
    expect(chat.pageErrors).toEqual([]);
  },
});
