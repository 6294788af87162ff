// The element against a plain `hearth up`, which allows every origin.

import { writeFile } from "node:fs/promises";
import { expect } from "@playwright/test";
import { test } from "../chat/support/stage.ts";

test("a local file and the edge's own page chat as different users in one browser", async ({
  chat,
  mesh,
}, info) => {
  const [host, guest] = [chat.user("host"), chat.user("guest")];
  const id = await host.createGroup("Counter", [guest]);
  const own = await chat.signIn(host, id);
  const file = info.outputPath("page.html");
  await writeFile(
    file,
    `<!doctype html><hearth-chat conversation="${id}"></hearth-chat><script type="module">
      await import("${guest.edge}/sdk/element.js");
      document.querySelector("hearth-chat").token = () => "${await mesh.run("token", "--user", "guest")}";
    </script>`,
  );
  const page = await own.page.context().newPage();
  await page.goto(`file://${file}`);
  const frame = page.frameLocator("iframe");
  await frame
    .locator("input[type=file]")
    .setInputFiles({ name: "receipt.txt", mimeType: "text/plain", buffer: Buffer.from("paid") });
  await frame.getByRole("textbox").fill("My receipt");
  await frame.getByRole("textbox").press("Enter");
  await own.page.reload();
  await expect(own.message("My receipt")).toContainText(/guest.*receipt/);
  await own.sendMessage("Thank you");
  await expect(frame.getByRole("article").last()).toContainText(/host.*Thank you/);
  expect(await own.storageNames()).not.toContain("guest");

  await guest.http.post("/v1/users/me/sign-out");
  await expect(frame.getByText("This session has ended")).toBeVisible();
});
