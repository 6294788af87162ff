// Receives webhooks on any path and verifies them with the reference library. It prints its port.
// PUT sets a path's `secret` or the `status` and `headers` that it returns. GET lists its requests.
// A request that contains the text in `poison` gets status 500.
// Paths under /site/ are web pages for link previews, and GET /site lists their visits.

const { createServer } = require("node:http");
const { text } = require("node:stream/consumers");
const { Webhook } = require("standardwebhooks");

const paths = new Map();

function verified(secret, body, headers) {
  try {
    return new Webhook(secret).verify(body, headers);
  } catch {
    return null;
  }
}

const visits = [];
const html = { "content-type": "text/html" };
const site = {
  moved: [301, { location: "page" }],
  page: [200, html, "<title>Lamps &amp; more</title><meta property=og:image content=image>"],
  image: [200, { "content-type": "image/png" }, "GIF89a\x01\0\x01\0\0\0\0;"],
  loop: [302, { location: "loop" }],
  huge: [200, html, `<!--${"x".repeat(2_000_000)}--><title>Too late</title>`],
  missing: [404, html, "<title>Not found</title>"],
};

function visit(name, response) {
  visits.push(name);
  // On Linux, 0.0.0.0 reaches this server, but it is outside the allowed loopback network.
  const forbidden = [302, { location: `http://0.0.0.0:${server.address().port}/site/page` }];
  const [status, headers, body] = site[name] ?? forbidden;
  response.writeHead(status, headers).end(body);
}

const server = createServer(async (request, response) => {
  const { method, url, headers } = request;
  if (url === "/site") return response.end(JSON.stringify(visits));
  if (url.startsWith("/site/")) return visit(url.slice("/site/".length), response);
  if (!paths.has(url)) paths.set(url, { status: 204, attempts: [] });
  const path = paths.get(url);
  const body = await text(request).catch(() => null);
  // The sender was killed.
  if (body === null) return;
  if (method === "PUT") Object.assign(path, JSON.parse(body));
  if (method !== "POST") return response.end(JSON.stringify(path.attempts));
  const { poison, secret } = path;
  const status = poison && body.includes(poison) ? 500 : path.status;
  path.attempts.push({ id: headers["webhook-id"], status, event: verified(secret, body, headers) });
  if (status === 0) request.socket.destroy();
  else response.writeHead(status, { location: "/redirected", ...path.headers }).end();
});
server.keepAliveTimeout = 0;
server.listen(0, "127.0.0.1", () => process.stdout.write(`${server.address().port}\n`));
