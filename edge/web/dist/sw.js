// The service worker caches one complete build, so that the page can start without its edge. It
// also shows push notifications. It never handles /v1 requests, because messages are cached in
// IndexedDB.

const FILES = ["./assets/ar.js","./assets/data-protection.js","./assets/de.js","./assets/dialog.js","./assets/hooks.js","./assets/icon.svg","./assets/index.css","./assets/index.js","./assets/moderation.js","./assets/more.js","./assets/oidc.js","./assets/own-data.js","./assets/plural.js","./assets/route.js","./assets/search.js"];
// The edge includes the digest of the build in each path.
const CACHE = `hearth ${FILES[0]}`;
const NETWORK_TIMEOUT_MS = 2_000;

self.addEventListener("install", (event) => event.waitUntil(precache()));
self.addEventListener("activate", (event) => event.waitUntil(dropOlderBuilds()));
self.addEventListener("push", (event) => event.waitUntil(notify(event.data.json())));
self.addEventListener("notificationclick", (event) =>
  event.waitUntil(openNotification(event.notification)),
);

self.addEventListener("fetch", (event) => {
  const { origin, pathname } = new URL(event.request.url);
  if (origin !== location.origin) return;
  if (pathname === "/") event.respondWith(page());
  else if (FILES.includes(`.${pathname}`)) event.respondWith(file(event.request));
});

async function precache() {
  await (await caches.open(CACHE)).addAll(["./", ...FILES]);
}

// Runs once no page of an older build is open.
async function dropOlderBuilds() {
  for (const name of await caches.keys()) if (name !== CACHE) await caches.delete(name);
  await self.clients.claim();
}

// Network first, because the page's CSP lists the edges, which can change.
async function page() {
  const signal = AbortSignal.timeout(NETWORK_TIMEOUT_MS);
  const response = await fetch("./", { signal }).catch(() => undefined);
  return response?.ok ? response : file("./");
}

async function file(request) {
  return (await caches.match(request, { cacheName: CACHE, ignoreVary: true })) ?? fetch(request);
}

// Every push must show a notification, or the browser cancels the subscription.
async function notify({
  type,
  conversation_id: conversation,
  seq,
  tag,
  badge,
  title,
  sender,
  body,
}) {
  const { inbox, profiles, words } = await readCache(conversation).catch(() => ({}));
  const row = inbox?.get(conversation);
  const nameOf = (user) => profiles?.get(user)?.display_name ?? user;
  const heading = title ?? row?.name ?? nameOf(sender ?? row?.counterpart) ?? "Hearth";
  const from = sender && heading !== nameOf(sender) ? `\u2068${nameOf(sender)}\u2069: ` : "";
  // The page also tags its own notifications with the conversation.
  const filter = { tag: conversation ?? tag };
  const [existing] = await self.registration.getNotifications(filter);
  await self.registration.showNotification(heading, {
    ...filter,
    body: from + (body || words?.[type] || ""),
    data: { conversation, seq, path: conversation ? `#/c/${conversation}` : "#/" },
    // A push may arrive twice. Alert the user again only for a newer message.
    renotify: seq > existing?.data.seq,
  });
  await navigator.setAppBadge?.(badge);
}

// Reads names and texts from the page's cache, using the account that contains the conversation.
async function readCache(conversation) {
  const found = {};
  for (const { name } of await indexedDB.databases()) {
    if (!name.endsWith("/cache") || found.inbox?.has(conversation)) continue;
    const database = await toPromise(indexedDB.open(name));
    try {
      for (const key of ["inbox", "profiles", "words"])
        found[key] = await toPromise(database.transaction("values").objectStore("values").get(key));
    } finally {
      database.close();
    }
  }
  return found;
}

function toPromise(request) {
  return new Promise((resolve, reject) => {
    request.onsuccess = () => resolve(request.result);
    request.onerror = reject;
  });
}

async function openNotification(notification) {
  notification.close();
  const { path } = notification.data;
  const windows = await self.clients.matchAll({ type: "window", includeUncontrolled: true });
  const tab = windows.find(({ url }) => new URL(url).pathname === "/");
  tab?.postMessage({ path });
  await (tab?.focus() ?? self.clients.openWindow(`/${path}`));
}
