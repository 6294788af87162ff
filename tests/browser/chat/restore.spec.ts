import { Client } from "@hearth/client";
import { expect } from "@playwright/test";
import { Mesh } from "../support/mesh.ts";
import { test } from "./support/stage.ts";
import { User } from "./support/user.ts";

test("open pages, closed pages and SDK clients converge after a restore", async ({ chat }) => {
  const mesh = await Mesh.up();
  const { edge } = mesh.region("eu-west");
  const [ann, bob] = [new User("ann", edge), new User("bob", edge)];
  const id = await ann.createGroup("Harbour", [bob]);
  const issued = await mesh.run("token", "--user", "bob");
  const token = async () => issued;
  const copies = (["sse", "poll"] as const).map((transport) => {
    const cursors = { [id]: { seq: 0 } };
    const client = new Client({ edges: [edge], token, cursors, transports: [transport] });
    const bodies: string[] = [];
    client.on("message", ({ payload }) => bodies.push(payload.body));
    client.on("rewound", ({ seq }) => bodies.splice(seq));
    return { client, bodies };
  });
  try {
    await ann.post(id, "kept");
    await mesh.backUp();
    await ann.post(id, "lost");
    await ann.createGroup("Vanished", [bob]);
    const [open, closed] = [await chat.signIn(bob, id), await chat.signIn(bob, id)];
    for (const tab of [open, closed]) {
      await tab.waitUntilCached("lost");
      await expect(tab.page.getByText("Vanished")).toBeVisible();
    }
    for (const { bodies } of copies) await expect.poll(() => bodies).toEqual(["kept", "lost"]);
    const url = closed.page.url();
    await closed.page.goto("about:blank");

    await mesh.restore();
    const all = ["kept", "new", "newer"];
    for (const body of all.slice(1)) await ann.post(id, body);
    await closed.page.goto(url);
    for (const tab of [open, closed]) {
      await expect(tab.bodies).toHaveText(all);
      await expect(tab.page.getByText("Vanished")).toBeHidden();
      await expect(tab.page.getByRole("alert")).toContainText("restored from a backup");
    }
    for (const { bodies } of copies) await expect.poll(() => bodies).toEqual(all);
  } finally {
    for (const { client } of copies) await client.close();
    await mesh.stop();
  }
});
