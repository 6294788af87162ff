import { expect } from "@playwright/test";
import { test } from "./support/stage.ts";
import { Tab } from "./support/tab.ts";

test("two users in two regions chat by following the page's prompts", async ({ chat, mesh }) => {
  const ann = await chat.newDevice();
  await ann.page.goto(`${mesh.region("eu-west").edge}/#/login/ann`);
  await expect(ann.page.getByLabel("Your name")).toHaveValue("ann");
  await ann.checkView("sign-in");
  await ann.press("Sign in");
  await expect(ann.connection).toHaveText(/Connected to .eu-west/);
  await ann.checkView("welcome");
  await ann.press("Say hello to bob");
  await expect(ann.page.getByText("Say the first word")).toBeVisible();
  await ann.checkView("empty conversation");
  const opening = ann.page.context().waitForEvent("page");
  await ann.page.getByRole("link", { name: "us-east" }).click();
  const bob = new Tab(await opening);
  await bob.press("Sign in");
  await expect(bob.connection).toHaveText(/Connected to .us-east/);

  await ann.sendMessage("Is the kettle on?");
  await expect(ann.message("kettle")).toContainText("Delivered · Saved across regions");
  await expect(bob.page).toHaveTitle(/^\(1\)/);
  await bob.inboxRow("ann").click();
  await expect(ann.message("kettle")).toContainText(/Read by .bob/);
  await expect(bob.page).toHaveTitle(/^Hearth/);
  // Typing indicators expire, and an overloaded edge may drop them, so Bob types until Ann sees
  // one.
  await expect(async () => {
    await bob.composer.press("a");
    await expect(ann.page.locator(".typing")).toHaveText(/bob. is typing/, { timeout: 2_000 });
  }).toPass();
  await bob.sendMessage("Always.");
  await expect(ann.bodies).toHaveText(["Is the kettle on?", "Always."]);
  await expect(ann.page.locator("[aria-live]")).toContainText("Always.");
  await expect(ann.header).toContainText("Online");
  await bob.page.close();
  await expect(ann.header).toContainText("Last seen");
});

test("edits, reactions, replies, threads, pins and deletions reach the other side", async ({
  chat,
}) => {
  const [host, guest] = [chat.user("cora"), chat.user("dev", "ap-south")];
  const id = await host.createGroup("Supper", [guest]);
  const [cora, dev] = [await chat.signIn(host, id), await chat.signIn(guest, id)];
  await cora.sendMessage("Soup at six");
  await cora.messageAction("Soup", "More");
  await cora.checkView("menu");
  await cora.page.getByRole("menuitem", { name: "Edit" }).click();
  await cora.sendMessage("Soup at **seven**");
  await expect(dev.message("Soup at seven")).toContainText("edited");

  await dev.messageAction("Soup", "React");
  await dev.checkView("emoji");
  await dev.press("🔥");
  await cora.press("🔥 1");
  await dev.press("🔥 2");
  await expect(cora.button("🔥 1")).toHaveAttribute("aria-pressed", "true");

  await dev.messageAction("Soup", "Reply");
  await dev.composer.fill("Bread from @c");
  await expect(dev.page.getByRole("option")).toContainText("@cora");
  await dev.checkView("reply and mention");
  await dev.composer.press("Tab");
  await dev.press("Send");
  await expect(cora.message("Bread").locator(".mention")).toHaveText("@cora");
  await expect(cora.message("Bread").locator(".quote")).toContainText("Soup at seven");

  await dev.messageAction("Soup", "Reply in thread");
  await dev.page.getByRole("textbox", { name: "Reply in thread" }).fill("Which kind?");
  await dev.page.keyboard.press("Enter");
  await cora.page.getByRole("link", { name: "1 reply" }).click();
  await expect(cora.page.getByRole("feed", { name: "Thread" }).locator(".body")).toHaveText([
    "Soup at seven",
    "Which kind?",
  ]);
  await cora.checkView("thread");

  await cora.messageAction("Bread", "More", "Pin");
  await dev.press("Pinned messages 1");
  await dev.checkView("pins");
  await dev.dialog.getByText("Bread").click();
  await expect(dev.message("Bread")).toBeFocused();
  await cora.messageAction("Bread", "More", "Delete");
  await cora.checkView("confirmation");
  await cora.press("Delete");
  await expect(dev.bodies).toHaveText(["Soup at seven", "Message deleted"]);
  await expect(dev.button("Pinned messages 1")).toBeHidden();
});

test("the chat is usable by keyboard alone, and fast typing loses no characters", async ({
  chat,
}) => {
  const user = chat.user("eli");
  const id = await user.createGroup("Notes", []);
  const eli = await chat.signIn(user);
  const { keyboard } = eli.page;
  await expect(eli.inboxRow("Notes")).toBeVisible();
  await keyboard.press("Control+k");
  await keyboard.type("not\n");
  await expect(eli.page.getByText("Say the first word")).toBeVisible();
  await keyboard.type("one\n\ntwo\nthree\n");
  await expect(eli.message("three")).toHaveAttribute("aria-posinset", "3");
  await expect(eli.composer).toHaveValue("");
  await keyboard.press("ArrowUp");
  await keyboard.type("!\n");
  await expect.poll(() => user.history(id)).toEqual(["one", "two", "three!"]);

  await expect(eli.composer).toHaveValue("");
  await keyboard.press("Shift+Tab");
  await keyboard.press("ArrowUp");
  await expect(eli.message("two")).toBeFocused();
  for (const key of ["a", "ArrowDown", "Enter"]) await keyboard.press(key);
  await expect(eli.message("two")).toContainText("😀 1");
  await keyboard.press("Home");
  await expect(eli.message("one")).toBeFocused();
  await keyboard.press("Escape");
  await expect(eli.composer).toBeFocused();
  await keyboard.press("Control+/");
  await expect(eli.dialog).toContainText("Keyboard shortcuts");
  await eli.checkView("shortcuts");
});

test("hostile and unusual text neither freezes the page nor injects anything", async ({ chat }) => {
  const [reader, writer] = [chat.user("fay"), chat.user("<img src=x>")];
  const id = await writer.createGroup("<script>alert(1)</script>", [reader]);
  const fay = await chat.signIn(reader, id);
  await expect(fay.page.getByText("Say the first word")).toBeVisible();
  const postAndLocate = async (body: string) =>
    fay.feed.locator(`[aria-posinset="${await writer.post(id, body)}"] .body`);

  const literal = [
    ">".repeat(8_192),
    "> ".repeat(8_192),
    "*a _b [".repeat(2_340),
    "<img src=x onerror=alert(1)><script>alert(1)</script>",
    "[click](javascript:alert(1)) ![](data:text/html,x)",
    "a\u200bb\u202ec 👩\u200d👩\u200d👧",
  ];
  for (const body of literal) expect(await (await postAndLocate(body)).textContent()).toBe(body);
  await expect(fay.page.locator("#root :is(img, script), .body a")).toHaveCount(0);

  const section = `## Part\n\n- **bold** ${"word ".repeat(21)}`.padEnd(126, ".");
  await expect(
    (await postAndLocate(`${section}\n\n`.repeat(128))).locator("li strong"),
  ).toHaveCount(128);
  const mixed = (await postAndLocate("مساء الخير!\n\nGood evening!")).locator("p");
  await expect(mixed.first()).toHaveCSS("direction", "rtl");
  await expect(mixed.last()).toHaveCSS("direction", "ltr");
  await postAndLocate(
    "> quoted\n\n```\nlet fire = lit();\n```\n\na | b\n-|-\n1 | https://example.org",
  );
  await fay.sendMessage("Still here");
  await expect(fay.message("Still here")).toBeInViewport();
  await fay.checkView("markdown");
});
