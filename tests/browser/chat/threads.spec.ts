import { expect } from "@playwright/test";
import { test } from "./support/stage.ts";

test("a mention in a thread stays unread on every device until the thread is read", async ({
  chat,
}) => {
  const [asker, expert] = [chat.user("asker"), chat.user("expert")];
  const id = await asker.createGroup("Helpdesk", [expert]);
  const thread = await asker.post(id, "The printer");
  const desk = await chat.signIn(expert, id);
  await asker.post(id, "Can @expert help?", { thread, mentions: ["expert"] });
  await expect(desk.page.locator(".toast")).toContainText("help?");
  await asker.post(id, "Lunch");
  const row = async () => (await expert.http.get("/v1/inbox")).conversations[0];
  await expect.poll(row).toMatchObject({ read_seq: 3, mentions: 1 });

  const phone = await chat.signIn(chat.user("expert", "us-east"));
  for (const tab of [desk, phone]) {
    await expect(tab.inboxRow("Helpdesk").getByLabel("Mentions you")).toBeVisible();
    await expect(tab.page).toHaveTitle(/^\(1\)/);
  }
  await phone.place("Threads 1 unread").click();
  await expect(phone.results).toHaveText([/Helpdesk.*The printer.*1 reply.*help/]);
  await phone.checkWideAndNarrow("followed threads");
  await phone.place("Mentions 1 unread").click();
  await expect(phone.results).toHaveText([/help.*In a thread/]);
  await phone.checkWideAndNarrow("mentions");
  await phone.results.getByRole("link").click();
  await expect(phone.page.getByRole("feed", { name: "Thread" })).toContainText("help?");
  await expect(desk.page).toHaveTitle(/^Hearth/);
  await expect(desk.page.getByLabel("New replies")).toHaveCount(0);
  await expect.poll(row).toMatchObject({ mentions: 0 });
});

test("a mention that is edited into a root is followed before the first reply", async ({
  chat,
}) => {
  const [writer, reader] = [chat.user("editor"), chat.user("named")];
  const id = await writer.createGroup("Drafts", [reader]);
  const seq = await writer.post(id, "Who reviews this?");
  const tab = await chat.signIn(reader, `${id}/thread/${seq}`);
  await expect(tab.button("Follow")).toBeVisible();
  const url = tab.page.url();
  await tab.place("Threads").click();
  await expect(tab.button("Follow")).toHaveCount(0);
  const path = { id, seq };
  const body = { client_msg_id: "edit", body: "@named reviews this", mentions: ["named"] };
  await writer.http.patch("/v1/conversations/{id}/messages/{seq}", { path, body });
  const state = () => reader.http.get("/v1/conversations/{id}/threads/{seq}", { path });
  await expect.poll(state).toMatchObject({ following: true });
  await tab.page.goto(url);
  await tab.press("Unfollow");
  await expect.poll(state).toMatchObject({ following: false });
});

test("only the replies of followed threads notify", async ({ chat }) => {
  const [writer, reader] = [chat.user("planner"), chat.user("follower")];
  const id = await writer.createGroup("Plans", [reader]);
  const [trip, budget] = [await writer.post(id, "Trip"), await reader.post(id, "Budget")];
  const tab = await chat.signIn(reader, `${id}/thread/${trip}`);
  await tab.press("Follow");
  await expect(tab.button("Unfollow")).toBeVisible();
  await tab.place("Threads").click();
  const toast = tab.page.locator(".toast");
  await writer.post(id, "Too high", { thread: budget });
  await expect(toast).toContainText("Too high");
  await tab.press("Dismiss");
  await expect(tab.results).toHaveText([/Budget/, /Trip/]);
  await tab.results.first().getByLabel("Unfollow").click();
  await expect(tab.results).toHaveText([/Trip/]);

  await writer.post(id, "By train", { thread: trip });
  await writer.post(id, "Far too high", { thread: budget });
  await expect(tab.inboxRow("Plans")).toContainText("Far too high");
  await expect(toast).toContainText("By train");
  await tab.press("Mark all as read");
  const followed = async () => (await reader.http.get("/v1/threads")).threads;
  await expect.poll(followed).toMatchObject([{ seq: trip, unread: 0 }]);
});
