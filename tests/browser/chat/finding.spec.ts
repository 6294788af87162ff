import { randomUUID } from "node:crypto";
import { expect } from "@playwright/test";
import { test } from "./support/stage.ts";
import type { User } from "./support/user.ts";

async function upload(user: User, name: string, content: Buffer = Buffer.from(name)) {
  const body = { name, content_type: "application/octet-stream", bytes: content.length };
  const { media_id, upload } = await user.http.post("/v1/media", { body });
  await fetch(upload.url, { ...upload, body: new Uint8Array(content) });
  const complete = () => user.http.post("/v1/media/{id}/complete", { path: { id: media_id } });
  await expect.poll(complete).toMatchObject({ state: "ready" });
  return { media_id };
}

async function untilIndexed(user: User, q: string, count: number): Promise<void> {
  const hits = async () => (await user.http.get("/v1/search", { query: { q, limit: 50 } })).hits;
  await expect.poll(hits).toHaveLength(count);
}

test("from: and in: take display names, and a word is found while it is typed", async ({
  chat,
}) => {
  const [user, lukasz, lucy] = [
    chat.user("finder"),
    chat.user(randomUUID()),
    chat.user(randomUUID()),
  ];
  await lukasz.http.patch("/v1/users/me", { body: { display_name: "Łukasz Nowak" } });
  await lucy.http.patch("/v1/users/me", { body: { display_name: "Lucy Hale" } });
  const watch = await user.createGroup("Night watch", [lukasz, lucy]);
  await lukasz.post(watch, "Thursday suits me");
  await lucy.post(watch, "Not Thursday, please");
  await lukasz.post(await user.createGroup("Kitchen", [lukasz]), "Soup on Thursday");
  await untilIndexed(user, "thursday", 3);

  const tab = await chat.signIn(user, watch);
  const { keyboard } = tab.page;
  const [field, hits] = [tab.dialog.getByRole("searchbox"), tab.dialog.getByRole("listitem")];
  await tab.press("Search messages");
  await field.fill("thursday from:lu");
  await expect(tab.dialog.getByRole("option")).toHaveCount(2);
  await tab.checkWideAndNarrow("search suggestions");
  await keyboard.type("k\n");
  await expect(field).toHaveValue('thursday from:"Łukasz Nowak" ');
  await expect(hits).toHaveText([/Soup/, /suits me/]);
  await keyboard.type("in:wat");
  await tab.dialog.getByRole("option", { name: "Night watch" }).click();
  await expect(hits).toHaveText([/suits me/]);
  await field.fill("in:nowhere thursday");
  await expect(tab.dialog).toContainText("Nothing found");
  await field.fill("from:lucy ");
  await expect(hits).toHaveText([/Lucy Hale.*please/]);
  await field.fill("in:kitchen thurs");
  await expect(hits).toHaveText([/Soup on Thursday/]);
});

test("the files of a conversation are listed, filtered and opened at their message", async ({
  chat,
}) => {
  const user = chat.user("archivist");
  const id = await user.createGroup("Archive", []);
  const tab = await chat.signIn(user, id);
  await user.post(id, "The numbers", { attachments: [await upload(user, "Q3_budget.csv")] });
  const attachments = [await upload(user, "minutes.txt")];
  await Promise.all(Array.from({ length: 20 }, () => user.post(id, "", { attachments })));
  await user.post(id, "", {
    attachments: [await upload(user, "hall.png", await tab.page.screenshot())],
  });
  await untilIndexed(user, "hall", 1);

  await tab.press("Details", "Files");
  const rows = tab.dialog.getByRole("listitem");
  await expect(rows.locator("img")).toHaveCount(1);
  await tab.checkWideAndNarrow("list of files");
  await tab.press("Show more");
  await expect(rows).toHaveCount(22);
  await tab.press("Pictures");
  await expect(rows).toHaveText([/hall\.png/]);
  await tab.dialog.getByRole("button", { name: "All", exact: true }).click();
  await tab.dialog.getByRole("searchbox").fill("budg");
  await expect(rows).toHaveText([/Q3_budget\.csv/]);
  await rows.getByText("Q3_budget.csv").click();
  await expect(tab.message("The numbers")).toBeInViewport();
});

test("a moderator opens a reported picture that its sender has deleted", async ({ chat }) => {
  const [user, other] = [chat.user("witness"), chat.user("vandal")];
  const id = await other.createGroup("Wall", [user]);
  const tab = await chat.signIn(chat.user("judge"), undefined, { admin: true });
  const picture = await tab.page.screenshot({ clip: { x: 0, y: 0, width: 800, height: 500 } });
  const attachments = [
    await upload(other, "graffiti.png", picture),
    await upload(other, "plan.txt"),
  ];
  const seq = await other.post(id, "Look at this", { attachments });
  await user.http.post("/v1/reports", { body: { conversation_id: id, seq, reason: "spam" } });
  await other.http.delete("/v1/conversations/{id}/messages/{seq}", {
    path: { id, seq },
    query: { client_msg_id: randomUUID() },
  });

  await tab.administer("Reports");
  const image = tab.button("graffiti.png").locator("img");
  await expect(image).toBeVisible();
  await tab.checkWideAndNarrow("reported files");
  await image.click();
  await expect(image).toHaveJSProperty("naturalWidth", 800);
  // Other stories leave their reports in the list.
  const report = tab.page.locator(".entry", { hasText: "graffiti.png" });
  await report.getByRole("button", { name: "Dismiss" }).click();
  await tab.press("Confirm");
  await expect(image).toHaveCount(0);
});
