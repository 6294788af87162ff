// The service worker keeps one whole build, so the page starts without its edge.
// It never touches /v1: messages rest in IndexedDB.

const FILES = ["./assets/ar.js","./assets/de.js","./assets/icon.svg","./assets/index.css","./assets/index.js","./assets/oidc.js"];
// The edge puts the digest of the build into each path.
const CACHE = `hearth ${FILES[0]}`;
const NETWORK_TIMEOUT_MS = 2_000;

self.addEventListener("install", (event) => event.waitUntil(precache()));
self.addEventListener("activate", (event) => event.waitUntil(dropOlderBuilds()));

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

// Network first: the page's CSP names the edges, and they change.
async function page() {
  const signal = AbortSignal.timeout(NETWORK_TIMEOUT_MS);
  const fresh = await fetch("./", { signal }).catch(() => undefined);
  return fresh?.ok ? fresh : file("./");
}

async function file(request) {
  return (await caches.match(request, { cacheName: CACHE, ignoreVary: true })) ?? fetch(request);
}
