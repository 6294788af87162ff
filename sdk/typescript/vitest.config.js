import { patchMls } from "./patch-mls.js";

// Tests that import `src/mls` get the same patched library as the package.
const { name, transform } = patchMls();

export default {
  // The library names source maps that it does not ship.
  logLevel: "error",
  plugins: [{ name, transform }],
  test: { server: { deps: { inline: ["ts-mls"] } } },
};
