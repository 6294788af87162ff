// Follows docs/start/add-chat.md and its recipes: runs the commands in one shell, compares their
// output and the excerpts, and opens the links. Only the build and the port differ.

import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { createInterface } from "node:readline";
import { type Browser, expect, type FrameLocator, test } from "@playwright/test";
import { freePort, HEARTH, ROOT } from "../support/mesh.ts";

const END = "end of the commands";

const read = (path: string) => readFileSync(join(ROOT, path), "utf8");
const example = (name: string) => read(`sdk/examples/marketplace/${name}`);
const tutorial = read("docs/start/add-chat.md");

function blocks(text: string, language: string): string[] {
  const pattern = new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\`$`, "gms");
  return [...text.matchAll(pattern)].map(([, code = ""]) => code);
}

class Shell {
  private readonly bash = spawn("bash", {
    cwd: ROOT,
    detached: true,
    env: { ...process.env, PATH: `${dirname(HEARTH)}:${process.env.PATH}` },
    stdio: ["pipe", "pipe", "inherit"],
  });
  private readonly lines = createInterface(this.bash.stdout)[Symbol.asyncIterator]();

  async run(commands: string): Promise<string> {
    this.bash.stdin.write(`{ ${commands}\n} </dev/null; echo '${END}'\n`);
    let output = "";
    for (;;) {
      const { value, done } = await this.lines.next();
      if (done) throw new Error(`the shell has ended after: ${output}`);
      if (value === END) return output;
      output += `${value}\n`;
    }
  }

  /** Also ends the background jobs. */
  stop(): void {
    if (this.bash.pid) process.kill(-this.bash.pid, "SIGKILL");
  }
}

let shell: Shell | undefined;
test.afterAll(() => shell?.stop());

async function openChat(browser: Browser, url: string): Promise<FrameLocator> {
  const page = await browser.newPage();
  await expect(() => page.goto(url)).toPass();
  const chat = page.frameLocator("hearth-chat iframe");
  await expect(chat.locator("textarea")).toBeEditable();
  return chat;
}

async function send(chat: FrameLocator, text: string): Promise<void> {
  await chat.locator("textarea").fill(text);
  await chat.locator("textarea").press("Enter");
}

async function followRecipes(shell: Shell): Promise<void> {
  const [setup = "", clinic = "", game = "", firm = ""] = read("docs/guides/app-recipes.md").split(
    /^## /m,
  );
  const code = (text: string, language: string) => blocks(text, language).join("");
  for (const [tenant, recipe] of Object.entries({ clinic, game })) {
    await shell.run(`cat >>world.toml <<'END'\n${code(recipe, "toml")}END`);
    await shell.run(code(setup, "sh").replace("TENANT=clinic", `TENANT=${tenant}`));
    const script = `python - <<'END' && echo done\n${code(setup + recipe, "python")}END`;
    expect(await shell.run(script), recipe).toBe("done\n");
  }
  expect(await shell.run(code(clinic, "sh"))).toContain("app.read");
  expect(await shell.run(`${code(firm, "sh")}echo`)).toContain("legal_hold_id");
}

test("the tutorial quotes the example, whose first step has at most 30 lines", () => {
  const sources = ["minimal.py", "shop.py", "world.toml"].map(example).join("");
  for (const excerpt of blocks(tutorial, "(?:python|toml)")) expect(sources).toContain(excerpt);
  expect(tutorial).toContain(example("minimal.py"));
  expect(example("minimal.py").split("\n").length).toBeLessThanOrEqual(30);
});

test("the tutorial works when it is followed literally", async ({ browser }) => {
  const port = String(await freePort());
  const steps = tutorial.replaceAll("8000", port).split(/^## \d+\. /m);
  const open = (path: string) => openChat(browser, `http://127.0.0.1:${port}${path}`);
  const follow = async (...numbers: number[]) => {
    for (const step of numbers.map((number) => steps[number] ?? "")) {
      const commands = blocks(step, "sh").filter((code) => !code.startsWith("cargo "));
      expect(await shell?.run(commands.join("")), step).toBe(blocks(step, "text").join(""));
    }
  };
  expect(steps).toHaveLength(11);
  shell = new Shell();

  await follow(1, 2);
  await send(await open("/ann/"), "Is it still for sale?");
  await expect((await open("/bob/")).getByRole("article")).toContainText("Is it still for sale?");
  for (const context of browser.contexts()) await context.close();

  await shell.run(`sed -i s/8000/${port}/ world.toml`);
  await follow(3);
  const bob = await open("/bob/orders/1");
  await follow(4, 5);
  await send(bob, "My number is 020 7946 0958");
  await expect(bob.getByText("Please do not share phone numbers.").first()).toBeVisible();
  await follow(6, 7, 8, 9);
  for (const text of ["has been shipped", "within 14 days", "You get a refund."])
    await expect(bob.getByRole("article").filter({ hasText: text })).toHaveCount(1);
  for (const context of browser.contexts()) await context.close();
  await followRecipes(shell);
  await follow(10);
});
