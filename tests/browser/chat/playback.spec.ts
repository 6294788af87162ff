import { readFileSync } from "node:fs";
import { expect, type Locator } from "@playwright/test";
import { ROOT } from "../support/mesh.ts";
import { test } from "./support/stage.ts";

const FIXTURES = `${ROOT}/crates/services/media/fixtures`;
/** One pixel in two frames. */
const GIF =
  "R0lGODlhAQABAIAAAAAAAP///yH5BAAKAAAALAAAAAABAAEAAAICRAEAIfkEAAoAAAAsAAAAAAEAAQAAAgJMAQA7";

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

test("audio keeps playing without its row, until its message is deleted", async ({ chat }) => {
  const user = chat.user("listener");
  const id = await user.createGroup("Radio", []);
  const tab = await chat.signIn(user, id);
  const { page } = tab;
  await page.locator("input[type=file]").setInputFiles(`${FIXTURES}/voice.mp3`);
  await tab.sendMessage("On air");
  await expect(tab.message("On air")).toHaveAttribute("aria-posinset");
  await page.getByRole("button", { name: "Play: voice.mp3" }).click();
  await expectPlayed(page.locator("audio"));
  await page
    .locator("audio")
    .evaluate((it: HTMLAudioElement) => Object.assign(it, { loop: true }).play());
  await page.getByRole("link", { name: "Hearth" }).click();
  await expect(page.locator(".dock audio")).toHaveJSProperty("paused", false);
  await tab.checkView("docked player");
  await page.getByRole("link", { name: "voice.mp3", exact: true }).click();
  await expect(tab.feed.locator("audio")).toHaveJSProperty("paused", false);
  await user.http.delete("/v1/conversations/{id}/messages/{seq}", { path: { id, seq: 1 } });
  await expect(page.locator("audio")).toHaveCount(0);
});

test("animations move unless the user prefers reduced motion or pauses them", async ({ chat }) => {
  const user = chat.user("animator");
  const tab = await chat.signIn(user, await user.createGroup("Cartoons", []));
  const { page } = tab;
  // The page's CSP does not allow fetching a blob URL.
  const shown = await page.evaluateHandle(() => {
    const { createObjectURL } = URL;
    const blobs = new Map<string, Blob>();
    URL.createObjectURL = (blob: Blob) => {
      const url = createObjectURL(blob);
      blobs.set(url, blob);
      return url;
    };
    return blobs;
  });
  const moving = () =>
    shown.evaluate(async (blobs) => {
      const images = [...document.querySelectorAll<HTMLImageElement>(".picture img")];
      const texts = await Promise.all(images.map(({ src }) => blobs.get(src)?.text() ?? ""));
      return texts.map((text) => /^GIF8|ANMF|acTL/.test(text));
    });
  const files = ["animated.webp", "animated.png", "lossy.webp"].map((name) => ({
    name,
    mimeType: "",
    buffer: readFileSync(`${FIXTURES}/${name}`),
  }));
  const gif = { name: "a.gif", mimeType: "image/gif", buffer: Buffer.from(GIF, "base64") };
  await page.locator("input[type=file]").setInputFiles([gif, ...files]);
  await tab.sendMessage("Matinee");
  await expect(tab.message("Matinee")).toHaveAttribute("aria-posinset");
  await expect.poll(moving).toEqual([false, false, false, false]);
  await expect(page.getByRole("button", { name: "Play:" })).toHaveCount(3);
  await tab.checkView("animations");
  await page.emulateMedia({ reducedMotion: "no-preference" });
  await expect.poll(moving).toEqual([true, true, true, false]);
  await tab.press("Pause: a.gif");
  await expect.poll(moving).toEqual([false, true, true, false]);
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
