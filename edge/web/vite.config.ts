import { readFileSync } from "node:fs";
import { defineConfig, type Plugin } from "vite";

/** Emits the service worker with the list of all files in the build. */
const serviceWorker: Plugin = {
  name: "service-worker",
  enforce: "post",
  generateBundle(_, bundle) {
    const built = Object.keys(bundle).filter((name) => name.startsWith("assets/"));
    const files = built.sort().map((name) => `./${name}`);
    const source = readFileSync("src/sw.js", "utf8").replace("BUILT_FILES", JSON.stringify(files));
    this.emitFile({ type: "asset", fileName: "sw.js", source });
  },
};

const edge = process.env.HEARTH_EDGE;

export default defineConfig({
  base: "./",
  plugins: [serviceWorker],
  oxc: { jsx: { runtime: "automatic", importSource: "preact" } },
  resolve: {
    alias: {
      "react/jsx-runtime": "preact/jsx-runtime",
      "react-dom": "preact/compat",
      react: "preact/compat",
    },
  },
  server: { host: "127.0.0.1", proxy: edge ? { "/v1": { target: edge, ws: true } } : {} },
  build: {
    // The first browser versions that support `light-dark()` and popovers.
    target: ["chrome123", "firefox125", "safari17.5"],
    assetsInlineLimit: 0,
    // The chunk shared by the lazy chunks is loaded in parallel with the entry.
    modulePreload: { polyfill: false },
    // File names have no hashes, so that branches do not conflict. The edge adds one digest to the
    // path instead.
    rolldownOptions: {
      checks: { moduleLevelDirective: false },
      output: {
        entryFileNames: "assets/[name].js",
        chunkFileNames: "assets/[name].js",
        assetFileNames: "assets/[name][extname]",
      },
    },
  },
});
