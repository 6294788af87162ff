// Receives webhooks on any path and verifies them with the reference library. It prints its port.
// PUT sets a path's `secret` or the `status` that it returns. GET lists the requests it received.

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

const server = createServer(async (request, response) => {
  const { method, url, headers } = request;
  if (!paths.has(url)) paths.set(url, { status: 204, attempts: [] });
  const path = paths.get(url);
  const body = await text(request).catch(() => null);
  // The sender was killed.
  if (body === null) return;
  if (method === "PUT") Object.assign(path, JSON.parse(body));
  if (method !== "POST") return response.end(JSON.stringify(path.attempts));
  const { status, secret } = path;
  path.attempts.push({ id: headers["webhook-id"], status, event: verified(secret, body, headers) });
  if (status === 0) request.socket.destroy();
  else response.writeHead(status, { location: "/redirected" }).end();
});
server.keepAliveTimeout = 0;
server.listen(0, "127.0.0.1", () => process.stdout.write(`${server.address().port}\n`));
