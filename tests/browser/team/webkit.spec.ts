// The page in WebKit, which is driven over WebDriver because Playwright needs a build of its own.

import { spawn } from "node:child_process";
import { expect } from "@playwright/test";
import { PASSWORD, test } from "../chat/support/team.ts";
import { freePort } from "../support/mesh.ts";

test.skip(!process.env.HEARTH_WEBKIT, "run `tests/soak webkit`");

const ENTER = "\uE007";

class WebKit {
  private constructor(private readonly session: string) {}

  static async open(driver: string): Promise<WebKit> {
    await expect(() => fetch(`${driver}/status`)).toPass();
    const { sessionId } = await new WebKit(driver).call("session", { capabilities: {} });
    return new WebKit(`${driver}/session/${sessionId}`);
  }

  async call(command: string, body: object) {
    const request = { method: "POST", body: JSON.stringify(body) };
    const response = await fetch(`${this.session}/${command}`, request);
    const { value } = await response.json();
    if (!response.ok) throw new Error(`${command}: ${JSON.stringify(value)}`);
    return value;
  }

  /** Waits for an element, and clicks it or types into it. */
  async use(xpath: string, text?: string): Promise<void> {
    await expect(async () => {
      const [id] = Object.values(await this.call("element", { using: "xpath", value: xpath }));
      await this.call(`element/${id}/${text ? "value" : "click"}`, text ? { text } : {});
    }).toPass({ timeout: 30_000 });
  }

  async shows(text: string): Promise<void> {
    const script = { script: "return document.body.innerText", args: [] };
    await expect.poll(() => this.call("execute/sync", script)).toContain(text);
  }
}

test("a colleague chats in WebKit, also with encryption and after a reload", async ({
  chat,
  team,
}) => {
  await team.register("ann", "Ann Archer");
  await team.register("bob", "Bob Baker");
  const ann = await team.signIn(await chat.newDevice(), "ann");
  const port = await freePort();
  const command = ["--auto-servernum", "WebKitWebDriver", `--port=${port}`];
  const driver = spawn("xvfb-run", command, { detached: true, stdio: "ignore" });
  try {
    const bob = await WebKit.open(`http://127.0.0.1:${port}`);
    await bob.call("url", { url: team.url });
    await bob.use("//input[@name='username']", "bob");
    await bob.use("//input[@name='password']", PASSWORD + ENTER);
    await bob.use("//a[@class='inbox-row']");
    await bob.use("//textarea", `Hello from WebKit${ENTER}`);
    await ann.inboxRow("general").click();
    await expect(ann.bodies).toHaveText(["Hello from WebKit"]);
    await ann.sendMessage("Hello from Chromium");
    await bob.shows("Hello from Chromium");

    await ann.press("New conversation");
    await ann.toggle("End-to-end encryption", true);
    await ann.pick("Find people by name or id", "Bob Baker");
    await expect(ann.header).toContainText("Bob Baker");
    await ann.sendMessage("The door code is 4711");
    await bob.use(
      "//a[@class='inbox-row'][contains(., 'Ann Archer')][not(contains(., 'general'))]",
    );
    await bob.shows("The door code is 4711");
    await bob.call("refresh", {});
    await bob.shows("The door code is 4711");
    await bob.use("//textarea", `Thank you${ENTER}`);
    await expect(ann.bodies.last()).toHaveText("Thank you");
  } finally {
    if (driver.pid) process.kill(-driver.pid, "SIGTERM");
  }
});
