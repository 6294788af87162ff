import { defineConfig } from "@playwright/test";
import { launchOptions } from "./support/chromium.ts";

export default defineConfig({
  outputDir: "../../target/browser-stories",
  workers: 1,
  reporter: "list",
  forbidOnly: Boolean(process.env.HEARTH_CI),
  // Deadlines for a loaded machine. No story asserts a time.
  timeout: 240_000,
  expect: { timeout: 30_000 },
  use: { launchOptions, screenshot: "only-on-failure" },
});
