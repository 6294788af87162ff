// Tests the page's choice of an edge, with emulated distances.

import { expect } from "@playwright/test";
import { Mesh } from "../support/mesh.ts";
import { test } from "./support/stage.ts";
import { User } from "./support/user.ts";

test("a user in São Paulo reaches the local edge, survives its silent loss and returns", async ({
  chat,
}) => {
  test.slow();
  const mesh = await Mesh.up({ args: ["--world", "worldwide", "--wan", "--city", "sao-paulo"] });
  try {
    const user = new User("ines", mesh.region("eu-west").edge);
    const other = new User("joao", mesh.region("us-east").edge);
    const id = await other.createGroup("Garoa", [user]);
    const ines = await chat.signIn(user, id);
    await expect(ines.connection).toContainText("sao-paulo");
    await ines.sendMessage("before");
    await expect(ines.message("before")).toContainText("Saved");

    await mesh.run("region", "kill", "sao-paulo", "--silent");
    await other.post(id, "missed");
    await ines.sendMessage("one");
    await ines.sendMessage("two");
    await expect(ines.message("two")).toContainText("Saved");
    // These two are almost equally far.
    await expect(ines.connection).toContainText(/us-east|johannesburg/);

    await mesh.run("region", "restore", "sao-paulo");
    await expect(ines.connection).toContainText("sao-paulo", { timeout: 60_000 });
    await ines.sendMessage("back");
    await expect(ines.message("back")).toContainText("Saved");
    await other.post(id, "welcome");
    const all = ["before", "missed", "one", "two", "back", "welcome"];
    await expect(ines.bodies).toHaveText(all);
    expect(await other.history(id)).toEqual(all);
    await expect(ines.page.getByRole("alert")).toHaveCount(0);
  } finally {
    await mesh.stop();
  }
});
