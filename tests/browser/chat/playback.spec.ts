import { expect, type Locator } from "@playwright/test";
import { test } from "./support/stage.ts";

const expectPlayed = (player: Locator) =>
  expect.poll(() => player.evaluate((it: HTMLMediaElement) => it.currentTime)).toBeGreaterThan(0);

test("a voice message can be discarded, kept in the draft, sent and played", async ({ chat }) => {
  const user = chat.user("singer");
  const id = await user.createGroup("Choir", []);
  const tab = await chat.signIn(user, id);
  const { page } = tab;
  await page.context().grantPermissions([]);
  await tab.press("Record a voice message");
  await expect(page.locator(".toast")).toContainText("The microphone is not available");
  await page.context().grantPermissions(["microphone"]);
  const record = async () => {
    await tab.press("Record a voice message");
    await expect(page.getByRole("timer")).not.toHaveText("0:00");
  };
  await record();
  await tab.checkWideAndNarrow("recording");
  await tab.press("Discard");
  await expect(tab.composer).toBeFocused();

  await record();
  await page.getByRole("link", { name: "Hearth" }).click();
  await tab.inboxRow("Choir").click();
  await expect(page.locator(".uploads audio")).toHaveCount(1);
  await tab.press("Remove: Voice message.webm");

  await record();
  await tab.press("Send");
  await expect(tab.feed.locator("[aria-posinset='1'] .playback")).toHaveText(/^0:\d\d$/);
  await tab.checkWideAndNarrow("voice message");
  await tab.feed.getByRole("button", { name: "Play: Voice message.webm" }).click();
  await expectPlayed(tab.feed.locator("audio"));
  expect(await user.history(id)).toHaveLength(1);
});

test("a video plays inside its message", async ({ chat }) => {
  const user = chat.user("director");
  const tab = await chat.signIn(user, await user.createGroup("Cinema", []));
  const buffer = Buffer.from(await tab.page.evaluate(recordCanvas));
  await tab.page
    .locator("input[type=file]")
    .setInputFiles({ name: "scene.webm", mimeType: "video/webm", buffer });
  await tab.sendMessage("Take one");
  await expect(tab.message("Take one")).toHaveAttribute("aria-posinset");
  await tab.checkWideAndNarrow("video");
  await tab.feed.getByRole("button", { name: "Play: scene.webm" }).click();
  await expectPlayed(tab.feed.locator("video"));
});

test("pictures form an album, and the viewer zooms and steps across messages", async ({ chat }) => {
  const user = chat.user("curator");
  const id = await user.createGroup("Gallery", []);
  const tab = await chat.signIn(user, id);
  const { page } = tab;
  const buffer = await page.screenshot({ clip: { x: 0, y: 0, width: 600, height: 400 } });
  for (const names of ["abc", "d"]) {
    const files = [...names].map((it) => ({ name: `${it}.png`, mimeType: "image/png", buffer }));
    await page.locator("input[type=file]").setInputFiles(files);
    await tab.sendMessage(names);
    await expect(tab.message(names)).toHaveAttribute("aria-posinset");
  }
  await expect(tab.feed.locator(".album img")).toHaveCount(3);
  await tab.checkWideAndNarrow("album");
  await tab.press("b.png", "Next picture");
  await page.keyboard.press("ArrowRight");
  await expect(tab.dialog).toContainText("4 / 4");
  await tab.checkWideAndNarrow("viewer");
  const width = () => tab.dialog.getByAltText("d.png").evaluate((it) => it.clientWidth);
  const fitted = await width();
  await tab.press("Zoom in");
  await expect.poll(width).toBeGreaterThan(1.9 * fitted);

  await user.http.delete("/v1/conversations/{id}/messages/{seq}", {
    path: { id, seq: 2 },
    query: { client_msg_id: "removed" },
  });
  await expect(tab.dialog).toHaveCount(0);
});

/** Returns the bytes of a short WebM video. */
async function recordCanvas(): Promise<number[]> {
  const canvas = document.createElement("canvas");
  const context = canvas.getContext("2d");
  const recorder = new MediaRecorder(canvas.captureStream(), { mimeType: "video/webm" });
  const chunks: Blob[] = [];
  recorder.ondataavailable = ({ data }) => data.size > 0 && chunks.push(data);
  recorder.start(100);
  for (let x = 0; chunks.length < 5; x++) {
    context?.fillRect(x % canvas.width, 0, 1, canvas.height);
    await new Promise(requestAnimationFrame);
  }
  recorder.stop();
  await new Promise((resolve) => recorder.addEventListener("stop", resolve));
  return [...new Uint8Array(await new Blob(chunks).arrayBuffer())];
}
