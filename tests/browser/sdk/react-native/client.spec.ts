// Runs the built SDK on React Native's JavaScript. `tests/soak react-native` installs that.

import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type * as Sdk from "@hearth/client";
import type * as State from "@hearth/client/state";
import { expect } from "@playwright/test";
import { test } from "../../chat/support/stage.ts";
import { ROOT } from "../../support/mesh.ts";
import { Runtime } from "./runtime.ts";

const DIRECTORY = process.env.HEARTH_REACT_NATIVE ?? "";
const DIST = join(ROOT, "sdk/typescript/dist");

test.skip(!DIRECTORY, "run `tests/soak react-native`");

for (const transport of ["websocket", "poll"]) {
  test(`the state follows a conversation over ${transport}, also after the background`, async ({
    chat,
  }) => {
    const runtime = new Runtime(DIRECTORY);
    runtime.blocksWebSockets = transport === "poll";
    const { Client }: typeof Sdk = runtime.load(join(DIST, "index.cjs"));
    const { Chat }: typeof State = runtime.load(join(DIST, "state/index.cjs"));
    const [ann, bob] = [chat.user(`ann-${transport}`), chat.user("bob")];
    const { token } = await ann.http.post("/v1/dev/token", { body: { user: ann.id } });
    const client = new Client({ edges: [ann.edge], token: () => token, randomBytes });
    const state = new Chat(client, { user: ann.id });
    const group = await client.http.post("/v1/groups", {
      body: { name: "Porch", members: ["bob"] },
    });
    const id = group.conversation_id;
    const conversation = state.open(id);
    conversation.show();
    await client.ready();
    expect(client.state.transport).toBe(transport);
    expect(runtime.urls.filter((url) => url.includes("/v1/events"))).toEqual([]);

    const sent = client.send(id, { body: "one" });
    client.background();
    await sent.acked;
    await expect.poll(() => [client.state.phase, runtime.sockets.size]).toEqual(["offline", 0]);
    await client.send(id, { body: "from a notification" }).acked;
    await expect.poll(() => client.state.phase).toBe("offline");
    await bob.post(id, "two");
    client.foreground();
    client.networkChanged();
    const bodies = () => conversation.rows.value.map(({ message }) => message.body).join();
    await expect.poll(bodies).toBe("one,from a notification,two");
    await expect.poll(() => state.inbox.badge.value).toBe(1);
    state.close();
    await client.close();
  });
}

test("Hermes compiles every entry point but that of encryption", () => {
  const runtime = new Runtime(DIRECTORY);
  const hermes = join(DIRECTORY, "node_modules/hermes-compiler/hermesc/linux64-bin/hermesc");
  const file = join(DIRECTORY, "compiled.js");
  const entries = ["accounts", "drafts", "react", "state"].map((name) => `${name}/index`);
  for (const name of ["index", "client", "fallback", ...entries]) {
    writeFileSync(file, runtime.compile(join(DIST, `${name}.cjs`)));
    execFileSync(hermes, ["-w", "-emit-binary", "-out", `${file}.hbc`, file]);
  }
});
