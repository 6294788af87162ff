import { defineConfig } from "@playwright/test";
import { launchOptions } from "./support/chromium.ts";

export default defineConfig({
  outputDir: "../../target/browser-stories",
  workers: 1,
  reporter: "list",
  forbidOnly: Boolean(process.env.HEARTH_CI),
  // The timeouts allow for a loaded machine. No test asserts a duration.
  timeout: 240_000,
  expect: { timeout: 30_000 },
  use: { launchOptions, screenshot: "only-on-failure" },
});
