import { defineConfig } from "vite";

const admin = process.env.HEARTH_ADMIN;

export default defineConfig({
  base: "./",
  oxc: { jsx: { runtime: "automatic", importSource: "preact" } },
  server: { host: "127.0.0.1", proxy: admin ? { "/v1": admin } : {} },
  build: {
    // The first versions with `light-dark()`.
    target: ["chrome123", "firefox125", "safari17.5"],
    assetsInlineLimit: 0,
    modulePreload: false,
    // No hashes: the node puts one digest into the path.
    rolldownOptions: {
      output: { entryFileNames: "assets/[name].js", assetFileNames: "assets/[name][extname]" },
    },
  },
});
