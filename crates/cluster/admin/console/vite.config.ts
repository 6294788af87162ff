import { defineConfig } from "vite";

const admin = process.env.HEARTH_ADMIN;

export default defineConfig({
  base: "./",
  oxc: { jsx: { runtime: "automatic", importSource: "preact" } },
  server: { host: "127.0.0.1", proxy: admin ? { "/v1": admin } : {} },
  build: {
    // The first browser versions that support `light-dark()`.
    target: ["chrome123", "firefox125", "safari17.5"],
    assetsInlineLimit: 0,
    modulePreload: false,
    // File names need no content hashes, because the node adds a digest to the path.
    rolldownOptions: {
      output: { entryFileNames: "assets/[name].js", assetFileNames: "assets/[name][extname]" },
    },
  },
});
