import { expect, type Page } from "@playwright/test";

/** Delivers pushes to a page's service worker through DevTools, and lists its notifications. */
export async function pushesTo(page: Page, origin: string) {
  await page.evaluate(() => navigator.serviceWorker.ready);
  const devtools = await page.context().newCDPSession(page);
  let registrationId = "";
  devtools.on("ServiceWorker.workerRegistrationUpdated", ({ registrations }) => {
    registrationId ||= registrations[0]?.registrationId ?? "";
  });
  await devtools.send("ServiceWorker.enable");
  await expect.poll(() => registrationId).not.toBe("");
  const notifications = () =>
    page.evaluate(async () => {
      const worker = await navigator.serviceWorker.ready;
      // Chromium can drop a notification that is listed while it is being shown.
      const all = await navigator.locks.request("hearth/notifications", () =>
        worker.getNotifications(),
      );
      return all.map(({ title, body }) => `${title} | ${body}`);
    });
  const deliver = (payload: object) =>
    devtools.send("ServiceWorker.deliverPushMessage", {
      origin,
      registrationId,
      data: JSON.stringify(payload),
    });
  return { deliver, notifications };
}
