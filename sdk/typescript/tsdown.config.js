export default {
  entry: { index: "src/index.ts", indexeddb: "src/store/indexeddb.ts" },
  format: ["esm", "cjs"],
  platform: "neutral",
  target: "es2022",
  dts: { oxc: true },
  hash: false,
  logLevel: "warn",
};
