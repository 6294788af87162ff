import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { expect, test } from "@playwright/test";
import { ROOT } from "../support/mesh.ts";

test("the whole console is at most 120 KB with gzip", () => {
  const dist = join(ROOT, "crates/cluster/admin/console/dist");
  const names = readdirSync(dist, { recursive: true, encoding: "utf8" });
  const files = names.map((name) => join(dist, name)).filter((path) => statSync(path).isFile());
  const bytes = files.reduce((sum, file) => sum + gzipSync(readFileSync(file)).length, 0);
  expect(names).toContain("assets/index.js");
  expect(bytes).toBeLessThanOrEqual(120_000);
});
