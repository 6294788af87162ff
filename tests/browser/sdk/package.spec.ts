// Installs the SDK as an application's developer would.

import { execFile } from "node:child_process";
import { mkdtemp, readdir, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { test } from "@playwright/test";
import { ROOT } from "../support/mesh.ts";
import { writeProject } from "./react-project.ts";

test("the tarball installs into an empty Vite project, which passes a type check", async () => {
  const cwd = await mkdtemp(join(tmpdir(), "hearth-"));
  const run = (command: string) => promisify(execFile)("sh", ["-c", command], { cwd });
  await writeProject(cwd);
  await writeFile(join(cwd, "package.json"), '{"type": "module"}');
  await run(`npm pack ${join(ROOT, "sdk/typescript")}`);
  const tarball = (await readdir(cwd)).find((name) => name.endsWith(".tgz"));
  await run(
    `npm install ./${tarball} react react-dom @types/react @types/react-dom typescript vite`,
  );
  const options =
    "--strict --jsx react-jsx --module preserve --allowImportingTsExtensions --noEmit";
  await run(`npx tsc ${options} main.tsx && npx vite build`).catch(({ stdout, stderr }) => {
    throw new Error(stdout + stderr);
  });
  await rm(cwd, { recursive: true });
});
