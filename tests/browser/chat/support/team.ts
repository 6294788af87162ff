// Like the stage, but with a team's server, whose users have built-in accounts.

import { Http } from "@hearth/client";
import { Accounts } from "@hearth/client/accounts";
import { expect } from "@playwright/test";
import { freePort, Mesh } from "../../support/mesh.ts";
import { test as base } from "./stage.ts";
import type { Tab } from "./tab.ts";

export const PASSWORD = "kettle orbit walnut";

/** Each test has its own server, because a server is set up only once. */
export const test = base.extend<{ team: Team }>({
  // biome-ignore lint/correctness/noEmptyPattern: Playwright reads a fixture's needs from it.
  team: async ({}, use) => {
    const url = `http://127.0.0.1:${await freePort()}`;
    const server = await Mesh.team(url);
    await use(new Team(url, server));
    await server.stop();
  },
});

export class Team {
  private admin?: Http;

  constructor(
    readonly url: string,
    readonly server: Mesh,
  ) {}

  /** Creates an account through the API. The first one is the admin. */
  async register(username: string, display_name: string): Promise<Http> {
    const link = (await this.admin?.post("/v1/invitations", { body: {} }))?.url;
    const [, code = ""] = (link ?? this.server.setupUrl).split("=");
    const edges = [this.url];
    const accounts = new Accounts({ edges });
    await accounts.register({ code, username, display_name, password: PASSWORD });
    await accounts.logIn({ username, password: PASSWORD, device_id: "script" });
    const http = new Http({ edges, token: accounts.token });
    this.admin ??= http;
    return http;
  }

  async signIn(tab: Tab, username: string): Promise<Tab> {
    await tab.page.goto(this.url);
    await tab.submit({ Username: username, Password: PASSWORD });
    await expect(tab.connection).toContainText("Connected");
    return tab;
  }
}
