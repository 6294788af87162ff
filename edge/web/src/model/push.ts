// System notifications. A hidden tab shows them itself. A closed page receives Web Push in sw.js.

import type { ClientEvent } from "@hearth/client";
import { computed, effect, signal } from "@preact/signals";
import { deviceId } from "../connection/leader.ts";
import { cache, http, online } from "../connection/session.ts";
import { offers } from "../identity/config.ts";
import { go } from "../route.ts";
import { stored } from "../storage/local.ts";
import { t } from "../text/language.ts";
import * as inbox from "./inbox.ts";
import { coalesce, inBackground } from "./schedule.ts";

/** The data attached to a notification. The service worker uses the same format. */
interface Subject {
  conversation: string;
  seq: number;
  path: string;
}

const ROUTE = "/v1/devices/{device_id}/push";
/** Timeout for unregistering, so that signing out also works offline. */
const UNREGISTER_MS = 10_000;

export const canNotify = "Notification" in window && "serviceWorker" in navigator;
/** Undefined until the user has made a choice. */
export const systemNotifications = stored<boolean | undefined>("notifications", undefined);
const hasWritten = signal(false);
let isRegistered = false;

/**
 * Notifications are offered once, after the user has sent a message and may be expecting a reply.
 */
export const shouldOffer = computed(
  () =>
    hasWritten.value &&
    systemNotifications.value === undefined &&
    canNotify &&
    Notification.permission !== "denied",
);

export function start(): void {
  if (!canNotify) return;
  if (Notification.permission !== "granted") systemNotifications.value &&= undefined;
  navigator.serviceWorker.onmessage = ({ data }) => go(data.path);
  effect(() => void cache.write("words", { message: t.newMessage, summary: t.unreadMessages }));
  inbox.sorted.subscribe(coalesce(500, () => inBackground(closeRead())));
  // Register on every page load, because browsers replace subscriptions.
  effect(() => {
    if (!systemNotifications.value) isRegistered = false;
    else if (online.value && offers("push") && !isRegistered) inBackground(inTurn(register));
  });
}

export function apply(event: ClientEvent): void {
  if (event.type === "outbox" && event.entry.type === "message.send" && event.entry.ack)
    hasWritten.value = true;
  // A removed device has lost its registration.
  if (event.type === "state" && event.state.phase === "closed") isRegistered = false;
}

export async function allowNotifications(on: boolean): Promise<void> {
  const was = systemNotifications.value;
  systemNotifications.value = on && (await Notification.requestPermission()) === "granted";
  if (on && !systemNotifications.value) throw new Error(t.notificationsDenied);
  if (was && !on) await inTurn(unregister);
}

/**
 * Ends pushes on sign-out. Unregistering at either the edge or the browser is enough, so failures
 * are ignored.
 */
export async function forgetDevice(): Promise<void> {
  if (!systemNotifications.value) return;
  systemNotifications.value = undefined;
  await Promise.allSettled([unregister(), navigator.clearAppBadge?.()]);
}

export function notifySystem(title: string, body: string, data: Subject): void {
  if (!systemNotifications.value) return;
  // The tag merges the notifications shown by several tabs and by a push into one.
  const options = { body, data, tag: data.conversation };
  inBackground(
    navigator.serviceWorker.ready.then((worker) => worker.showNotification(title, options)),
  );
}

/** Runs `work` under a lock, because all tabs share one subscription. */
function inTurn(work: () => Promise<void>): Promise<unknown> {
  return navigator.locks.request("hearth/push", work);
}

async function register(): Promise<void> {
  const { pushManager } = await navigator.serviceWorker.ready;
  const { public_key } = await http.get("/v1/push/vapid");
  const options = { userVisibleOnly: true, applicationServerKey: public_key };
  const subscribed = await pushManager.subscribe(options).catch(async (error) => {
    // The old subscription is bound to another key.
    if (error.name !== "InvalidStateError") throw error;
    await (await pushManager.getSubscription())?.unsubscribe();
    return pushManager.subscribe(options);
  });
  if (!systemNotifications.value) return;
  const { endpoint = "", keys: { p256dh = "", auth = "" } = {} } = subscribed.toJSON();
  await http.put(ROUTE, {
    path: { device_id: deviceId() },
    body: { provider: "webpush", subscription: { endpoint, keys: { p256dh, auth } } },
  });
  isRegistered = true;
}

async function unregister(): Promise<void> {
  const worker = await navigator.serviceWorker.getRegistration();
  const signal = AbortSignal.timeout(UNREGISTER_MS);
  await Promise.allSettled([
    offers("push") && http.delete(ROUTE, { path: { device_id: deviceId() }, signal }),
    worker?.pushManager?.getSubscription().then((old) => old?.unsubscribe()),
  ]);
  for (const shown of (await worker?.getNotifications()) ?? []) shown.close();
}

/** Closes the notifications for messages that have been read on any device. */
async function closeRead(): Promise<void> {
  if (!systemNotifications.value) return;
  for (const shown of await (await navigator.serviceWorker.ready).getNotifications()) {
    const { conversation, seq = 0 }: Partial<Subject> = shown.data;
    const isRead = conversation
      ? (inbox.row(conversation)?.read_seq ?? -1) >= seq
      : inbox.badge.value === 0;
    if (isRead) shown.close();
  }
}
