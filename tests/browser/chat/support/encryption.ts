// Steps in encrypted conversations.

import { expect } from "@playwright/test";
import type { Tab } from "./tab.ts";
import type { User } from "./user.ts";

/** Records the URLs, request bodies and frames that leave a tab, from its next connection on. */
export function record({ page }: Tab, transmitted: string[]): void {
  page.on("request", (it) => {
    if (it.url().startsWith("http"))
      transmitted.push(`${it.method()} ${it.url()} ${it.postData()}`);
  });
  page.on("websocket", (socket) =>
    socket.on("framesent", (it) => transmitted.push(`${it.payload}`)),
  );
}

/** Waits until the user has exactly one device with published keys, and returns its id. */
export async function publishedDevice({ http }: User): Promise<string | undefined> {
  const read = async () =>
    (await http.get("/v1/identity")).devices.filter((it) => it.identity_key && !it.deleted);
  await expect.poll(read).toHaveLength(1);
  return (await read())[0]?.device_id;
}

export function warnings({ page }: Tab) {
  return page.locator(".device-warnings");
}

export async function shownCode({ dialog }: Tab): Promise<string> {
  return (await dialog.locator(".key-code").textContent()) ?? "";
}

export async function openVerification(tab: Tab, user: string): Promise<string> {
  await tab.header.getByRole("button", { name: "End-to-end encrypted" }).click();
  const name = RegExp(`${user} \\d device`);
  await tab.page.getByRole("list", { name: "Devices" }).getByRole("button", { name }).click();
  return shownCode(tab);
}

export async function startEncryptedDirect(tab: Tab, user: string): Promise<void> {
  await tab.press("New conversation");
  await tab.toggle("End-to-end encryption", true);
  await tab.dialog.getByRole("combobox").fill(user);
  await tab.dialog.getByRole("option", { name: user }).click();
}
