// An application that embeds the chat: its page, its tokens and its send check, beside a server
// that allows only its origin.

import { generateKeyPairSync, randomBytes, sign } from "node:crypto";
import { once } from "node:events";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { Http } from "@hearth/client";
import { test as base } from "@playwright/test";
import { User } from "../chat/support/user.ts";
import { freePort, Mesh, ROOT } from "../support/mesh.ts";

const ISSUER = "https://shop.example";
/** Not a secure context. A browser must be configured to resolve it. */
export const INSECURE_HOST = "shop.test";

/** The globals of the shop's page. */
declare global {
  const chat: HTMLElement & {
    token: (() => Promise<string>) | null;
    conversation: string | null;
    unread: number;
  };
  const errors: string[];
  function tokenOf(user: string, ttlS?: number): () => Promise<string>;
}

export class Shop {
  edge = "";
  isCheckDown = false;
  /** The tokens that pages have fetched. */
  readonly issued: string[] = [];
  readonly keys = generateKeyPairSync("ed25519");
  readonly server = createServer((request, response) => this.respond(request, response));

  origin(host = "127.0.0.1"): string {
    return `http://${host}:${(this.server.address() as AddressInfo).port}`;
  }

  get app(): User {
    return new User(
      "app:",
      this.edge,
      new Http({ edges: [this.edge], token: () => this.token("app:") }),
    );
  }

  actingAs(user: string): User {
    return new User(user, this.edge, this.app.http.as(user));
  }

  token(sub: string, ttlS = 3_600): string {
    const iat = Math.floor(Date.now() / 1_000);
    const signed = [{ alg: "EdDSA" }, { iss: ISSUER, aud: "hearth", sub, iat, exp: iat + ttlS }]
      .map((part) => Buffer.from(JSON.stringify(part)).toString("base64url"))
      .join(".");
    return `${signed}.${sign(null, Buffer.from(signed), this.keys.privateKey).toString("base64url")}`;
  }

  private async respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { pathname, searchParams } = new URL(request.url ?? "", this.origin());
    const query = Object.fromEntries(searchParams);
    if (pathname === "/check") {
      const { payload } = (await json(request)) as { payload: { body: string } };
      const verdict = { allow: !/\d{6}/.test(payload.body), reason: "No phone numbers, please." };
      response.writeHead(this.isCheckDown ? 500 : 200).end(JSON.stringify(verdict));
    } else if (pathname === "/token") {
      this.issued.push(this.token(query.user ?? "", Number(query.ttl)));
      response.end(this.issued.at(-1));
    } else response.setHeader("content-type", "text/html").end(this.page(query));
  }

  /** With `user`, the token is set before the element's script loads. */
  private page({ conversation = "", user = "", type = "" }: Record<string, string>): string {
    return `<!doctype html><html lang="en"><title>Shop</title>
      <p><input aria-label="Coupon"></p>
      <hearth-chat conversation="${conversation}" style="--hearth-accent: teal; border: 1px solid #ccc"></hearth-chat>
      <script>
        var chat = document.querySelector("hearth-chat"), errors = [];
        var tokenOf = (user, ttl = 3600) => async () =>
          (await fetch("/token?" + new URLSearchParams({ user, ttl }))).text();
        if ("${user}") chat.token = tokenOf("${user}");
        chat.addEventListener("unread", ({ detail }) => (document.title = detail.count + " unread"));
        chat.addEventListener("error", ({ detail }) => errors.push(detail.code));
        document.querySelector("input").focus();
      </script>
      <script type="${type}" src="${this.edge}/sdk/element.js"></script>`;
  }
}

async function writeWorld(shop: Shop, directory: string): Promise<string> {
  const keys = [shop.keys.publicKey.export({ format: "jwk" })];
  const world = `${await readFile(join(ROOT, "topology/worlds/one-region.toml"), "utf8")}
    users_may = ["edit"]
    check_url = "${shop.origin()}/check"
    check_secret_file = "check.secret"

    [[issuer]]
    url = "${ISSUER}"
    tenant = "demo"
    jwks = '${JSON.stringify({ keys })}'
    app = true`;
  await writeFile(join(directory, "check.secret"), `whsec_${randomBytes(32).toString("base64")}`);
  await writeFile(join(directory, "world.toml"), world);
  return join(directory, "world.toml");
}

export const test = base.extend<object, { shop: Shop }>({
  shop: [
    // biome-ignore lint/correctness/noEmptyPattern: Playwright reads a fixture's needs from it.
    async ({}, use) => {
      const shop = new Shop();
      await once(shop.server.listen(0, "127.0.0.1"), "listening");
      const directory = await mkdtemp(join(tmpdir(), "hearth-"));
      shop.edge = `http://localhost:${await freePort()}`;
      const origins = ["--origin", shop.origin(), "--origin", shop.origin(INSECURE_HOST)];
      const mesh = await Mesh.team(shop.edge, [
        "--world",
        await writeWorld(shop, directory),
        ...origins,
      ]);
      await use(shop);
      await mesh.stop();
      shop.server.close().closeAllConnections();
      await rm(directory, { recursive: true });
    },
    { scope: "worker" },
  ],
});
