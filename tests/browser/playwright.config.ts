import { defineConfig } from "@playwright/test";
import { launchOptions } from "./support/chromium.ts";

export default defineConfig({
  outputDir: "../../target/browser-stories",
  workers: 1,
  reporter: "list",
  forbidOnly: Boolean(process.env.HEARTH_CI),
  // The report names a story that passed only the second time as flaky. That is a defect to mend.
  retries: process.env.HEARTH_CI ? 1 : 0,
  // Deadlines for a loaded machine. No story asserts a time.
  timeout: 240_000,
  expect: { timeout: 30_000 },
  use: { launchOptions, screenshot: "only-on-failure" },
});
