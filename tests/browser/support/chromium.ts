// The machine's own Chromium: Playwright downloads no browser here.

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
  ],
};
