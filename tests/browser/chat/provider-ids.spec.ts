import { expect } from "@playwright/test";
import { Mesh } from "../support/mesh.ts";
import { Provider } from "../support/provider.ts";
import { test } from "./support/stage.ts";
import { User } from "./support/user.ts";

test("two users of an identity provider talk without ever seeing an id", async ({ chat }) => {
  const provider = await Provider.start();
  const mesh = await Mesh.up({ world: provider.world() });
  const ids: string[] = [];
  const signIn = async (name: string, url: string) => {
    const [tab, id] = [await chat.newDevice(), provider.addUser(name)];
    ids.push(id.slice(0, 8));
    // An edge that has just started responds like this.
    const unavailable = { status: 503, json: { code: "home_unavailable", detail: "retry later" } };
    await tab.page.route("**/v1/users/me", (route) => route.fulfill(unavailable), { times: 1 });
    await tab.page.goto(url);
    await tab.press("Sign in with Example");
    await provider.signIn(tab.page, id);
    await expect(tab.page).toHaveTitle(`Hearth · ${name}`);
    return tab;
  };
  try {
    provider.register(mesh);
    const [europe, america] = [mesh.region("eu-west").edge, mesh.region("us-east").edge];
    const ines = await signIn("Inês Duarte", europe);
    await ines.press("New conversation", "Group");
    await ines.page.getByLabel("Name", { exact: true }).fill("Harbour");
    await ines.page.getByLabel("Find people").fill("Tom");
    await expect(ines.dialog).toContainText("Nobody found");
    await expect(ines.dialog.getByRole("listbox")).toBeHidden();
    await ines.press("Create");
    await expect(ines.dialog.getByRole("alert")).toContainText("Choose a person");
    await ines.page.getByLabel("Find people").clear();
    await ines.press("Create", "Details", "Invite link", "Create link");
    const link = await ines.dialog.getByRole("textbox").inputValue();
    await ines.press("Close");

    const tomas = await signIn("Tomas Berg", link.replace(europe, america));
    await expect(tomas.page.getByText(/Inês Duarte. invites you to .Harbour/)).toBeVisible();
    await tomas.checkView("named invitation");
    await tomas.page.getByRole("button", { name: /^Join as .Tomas Berg/ }).click();
    await expect(ines.page.getByText(/Tomas Berg. joined/)).toBeVisible();
    await ines.composer.fill("Welcome aboard, @To");
    await ines.page.getByRole("option", { name: /Tomas Berg/ }).click();
    await expect(ines.composer).toHaveValue(/@Tomas Berg/);
    await ines.press("Send");
    await expect(tomas.message("Welcome").locator(".mention")).toHaveText("@Tomas Berg");
    await tomas.messageAction("Welcome", "Reply");
    await tomas.sendMessage("Glad to be here");
    await expect(ines.message("Glad").locator(".quote")).toContainText("@Tomas Berg");
    await expect(tomas.message("Glad")).toContainText(/Read by .Inês Duarte/);
    await ines.checkView("conversation with provider ids");

    const { http } = new User("observer", america);
    const search = async () => (await http.get("/v1/users", { query: { query: "inê" } })).users;
    await expect.poll(search).toHaveLength(1);
    await tomas.press("New conversation");
    await tomas.page.getByLabel("Find people").fill("ines");
    await expect(tomas.dialog.getByRole("option")).toHaveText([/Inês Duarte$/]);
    await tomas.page.keyboard.press("Enter");
    await expect(tomas.header).toContainText("Inês Duarte");
    await tomas.sendMessage("Coffee later?");
    await tomas.press("Details");
    await expect(tomas.button("Block")).toBeVisible();
    await expect(ines.inboxRow("Tomas Berg")).toContainText("Coffee");
    for (const { page } of [ines, tomas])
      await expect(page.locator("body")).not.toContainText(new RegExp(ids.join("|")));
  } finally {
    await mesh.stop();
    provider.stop();
  }
});
