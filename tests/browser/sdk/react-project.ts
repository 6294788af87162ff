// A React project with the code of docs/guides/own-interface.md, in strict mode.

import { mkdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { expect } from "@playwright/test";
import { ROOT } from "../support/mesh.ts";

const MAIN = `
  import { StrictMode, useState } from "react";
  import { createRoot } from "react-dom/client";
  import { Messages } from "./messages.tsx";

  const token = async () => (await fetch("/chat-token")).text();
  function Element() {
    const [count, setCount] = useState(0);
    return <><output>{count}</output><hearth-chat token={token} onunread={({ detail }) => setCount(detail.total)} /></>;
  }
  const edge = new URLSearchParams(location.search).get("edge") ?? "";
  const view = location.hash ? <Element /> : <Messages user="rika" edge={edge} />;
  createRoot(document.body).render(<StrictMode>{view}</StrictMode>);`;

export async function writeProject(directory: string): Promise<void> {
  const guide = await readFile(join(ROOT, "docs/guides/own-interface.md"), "utf8");
  const code = /```tsx\n(.*?)```/s.exec(guide)?.[1] ?? "";
  expect(code.split("\n").length).toBeLessThanOrEqual(100);
  await mkdir(directory, { recursive: true });
  await writeFile(join(directory, "messages.tsx"), code);
  await writeFile(join(directory, "main.tsx"), MAIN);
  await writeFile(join(directory, "index.html"), '<script type="module" src="/main.tsx"></script>');
}
