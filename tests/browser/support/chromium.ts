// Uses the locally installed Chromium, so that Playwright does not have to download a browser.

import { execSync } from "node:child_process";

export const launchOptions = {
  executablePath:
    process.env.HEARTH_CHROMIUM ?? execSync("command -v chromium", { encoding: "utf8" }).trim(),
  args: [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    // A microphone that beeps.
    "--use-fake-device-for-media-stream",
  ],
};
