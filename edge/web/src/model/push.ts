// The system's notifications. A hidden tab shows them itself; a closed page gets Web Push, in sw.js.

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

/** What a notification is about. The service worker reads and writes the same. */
interface Subject {
  conversation: string;
  seq: number;
  path: string;
}

const ROUTE = "/v1/devices/{device_id}/push";
/** Signing out works offline too. */
const UNREGISTER_MS = 10_000;

export const canNotify = "Notification" in window && "serviceWorker" in navigator;
/** Undefined until the user has chosen. */
export const systemNotifications = stored<boolean | undefined>("notifications", undefined);
const hasWritten = signal(false);
let isRegistered = false;

/** The page asks once, when the user has written and may wait for an answer. */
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
  // On each load, because browsers replace subscriptions.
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

/** For a sign-out. Either side alone ends the pushes, so a failure holds up nothing. */
export async function forgetDevice(): Promise<void> {
  if (!systemNotifications.value) return;
  systemNotifications.value = undefined;
  await Promise.allSettled([unregister(), navigator.clearAppBadge?.()]);
}

export function notifySystem(title: string, body: string, data: Subject): void {
  if (!systemNotifications.value) return;
  // The tag makes one notification of those that several tabs, and a push, show.
  const options = { body, data, tag: data.conversation };
  inBackground(
    navigator.serviceWorker.ready.then((worker) => worker.showNotification(title, options)),
  );
}

/** All tabs share one subscription. */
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

/** A message that was read, on any device, needs no notification any more. */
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
