import { expect } from "@playwright/test";
import { test } from "./support/stage.ts";

test("a newcomer finds open groups and colleagues", async ({ chat }) => {
  const host = chat.user("greeter");
  await host.http.patch("/v1/users/me", { body: { display_name: "Élodie Weißmüller" } });
  const closed = await host.createGroup("Secret pottery", []);
  await host.post(
    await host.createGroup("Evening pottery", [], { join_policy: "open" }),
    "Bring clay",
  );
  const listed = async () =>
    (await host.http.get("/v1/groups", { query: { query: "pottery" } })).groups.length;
  await expect.poll(listed).toBe(1);

  const tab = await chat.signIn(chat.user("newcomer", "us-east"));
  const { page } = tab;
  await page.getByRole("link", { name: "Find groups to join" }).click();
  await page.getByLabel("Find a group").fill("pott");
  await expect(tab.results).toHaveText([/Evening pottery.*1 member/]);
  await tab.checkWideAndNarrow("browse groups");
  await tab.press("Join: Evening pottery");
  await expect(tab.bodies).toHaveText(["Bring clay"]);

  await tab.place("People").click();
  await page.getByLabel("Find a person").fill("weissm");
  await expect(tab.results).toHaveText([/Élodie/]);
  await tab.checkWideAndNarrow("people");
  await tab.press("Message: Élodie Weißmüller");
  await expect(tab.header).toContainText("Élodie");

  await tab.place("Browse groups").click();
  await tab.press("New group");
  await page.getByLabel("Name", { exact: true }).fill("Morning pottery");
  await page.getByRole("combobox", { name: "Find people" }).fill("weissm");
  await page.getByRole("option", { name: "Élodie" }).click();
  await tab.press("Create");
  await expect.poll(listed).toBe(2);

  const owner = await chat.signIn(host, `${closed}/details`);
  await owner.page.getByRole("switch", { name: "Anyone here can find" }).click();
  await expect(owner.dialog).toContainText("read the earlier messages");
  await owner.press("Make open");
  await expect.poll(listed).toBe(3);
});
