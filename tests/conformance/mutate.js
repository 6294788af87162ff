// `mutate.js FOLDER` bundles the SDK once per entry in mutants.json, each time with one piece of
// its source replaced. The shipped code needs no hooks for this.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { build } from "vite";

const source = (file) =>
  fileURLToPath(new URL(`../../sdk/typescript/src/${file}`, import.meta.url));
const mutants = JSON.parse(readFileSync(new URL("mutants.json", import.meta.url), "utf8"));

for (const { name, file, from, to } of mutants) {
  const parts = readFileSync(source(file), "utf8").split(from);
  assert.equal(parts.length, 2, `mutant ${name}: ${file} must contain \`${from}\` once`);
  await build({
    configFile: false,
    logLevel: "error",
    plugins: [
      { name, enforce: "pre", load: (id) => (id === source(file) ? parts.join(to) : null) },
    ],
    build: {
      lib: { entry: source("index.ts"), formats: ["es"], fileName: () => `${name}.mjs` },
      outDir: process.argv[2],
      emptyOutDir: false,
      minify: false,
      rolldownOptions: { output: { codeSplitting: false } },
    },
  });
}
