import { expect } from "@playwright/test";
import { test } from "./support/stage.ts";

test("after a mouse action, letters go to the composer", async ({ chat }) => {
  const user = chat.user("tilda");
  const id = await user.createGroup("Desk", []);
  await user.post(id, "First draft");
  const tab = await chat.signIn(user, id);
  const { keyboard } = tab.page;
  await tab.messageAction("First", "React");
  await tab.press("🔥");
  await keyboard.type("perfect\n");
  await expect(tab.bodies).toHaveText(["First draft", "perfect"]);
  await tab.bodies.first().click();
  await keyboard.type("hello\n");
  await expect.poll(() => user.history(id)).toEqual(["First draft", "perfect", "hello"]);
  await tab.press("🔥 1");
  await keyboard.type("done now");
  await expect(tab.composer).toHaveValue("done now");
  expect((await user.http.get("/v1/groups/{id}", { path: { id } })).pins).toEqual([]);

  await tab.messageAction("First", "Reply in thread");
  await tab.page.getByRole("feed", { name: "Thread" }).getByText("First draft").click();
  await keyboard.type("edit");
  await expect(tab.page.getByRole("textbox", { name: "Reply in thread" })).toHaveValue("edit");
});

test("keys that end an IME composition do not send, submit or cancel", async ({ chat }) => {
  const user = chat.user("tomo");
  const id = await user.createGroup("Kana", []);
  await user.post(id, "Question");
  const tab = await chat.signIn(user, id);
  const devtools = await tab.page.context().newCDPSession(tab.page);
  // Safari sends these after `compositionend`, so `isComposing` is false.
  const pressInIme = async () => {
    for (const key of [{ key: "Enter", text: "\r" }, { key: "Escape" }])
      await devtools.send("Input.dispatchKeyEvent", {
        type: "keyDown",
        windowsVirtualKeyCode: 229,
        ...key,
      });
  };
  await tab.messageAction("Question", "Reply");
  await tab.composer.fill("今日");
  await pressInIme();
  await tab.page.keyboard.type("は\n");
  await expect(tab.bodies).toHaveText(["Question", "今日は"]);
  await expect(tab.message("今日は").locator(".quote")).toBeVisible();

  await tab.page.keyboard.press("Control+,");
  await tab.page.getByLabel("Display name").fill("友");
  await pressInIme();
  await tab.page.keyboard.type("子\n");
  await expect(tab.page).toHaveTitle(/友子/);
});

test("a visible window marks messages as read only while it has the focus", async ({ chat }) => {
  const [reader, writer] = [chat.user("tara"), chat.user("theo")];
  const id = await writer.createGroup("Window", [reader]);
  const tab = await chat.signIn(reader, id);
  await expect(tab.page.getByText("Say the first word")).toBeVisible();
  // Playwright keeps every page focused.
  await tab.page.evaluate(() => dispatchEvent(new Event("blur")));
  for (const text of ["one", "two"]) {
    await writer.post(id, text);
    await expect(tab.page.locator("[aria-live]")).toContainText(text);
  }
  await expect(tab.page).toHaveTitle(/^\(2\)/);
  await tab.page.evaluate(() => dispatchEvent(new Event("focus")));
  await expect.poll(async () => (await reader.http.get("/v1/unread")).unread).toBe(0);
});

test("Enter adds a line inside a code block, and an unchanged edit is not sent", async ({
  chat,
}) => {
  const user = chat.user("coder");
  const id = await user.createGroup("Review", []);
  const tab = await chat.signIn(user, id);
  await tab.composer.pressSequentially("```\nls\n```\n");
  await expect(tab.message("ls")).toHaveAttribute("aria-posinset");
  await tab.composer.press("ArrowUp");
  await expect(tab.composer).toHaveValue("```\nls\n```");
  await tab.composer.press("Enter");
  await expect(tab.composer).toHaveValue("");
  await tab.composer.pressSequentially("```\ncd");
  await tab.composer.press("Control+Enter");
  await expect.poll(() => user.history(id)).toEqual(["```\nls\n```", "```\ncd"]);
  await expect(tab.message("cd")).toHaveAttribute("aria-posinset");
  await expect(tab.feed).not.toContainText("edited");
});
