import { expect, test } from "vitest";
import { Client } from "../../src/index.ts";
import { Chat } from "../../src/state/index.ts";

test("a block of its creator or of its ID covers a webhook with an alias", async () => {
  const client = new Client({ edges: ["http://127.0.0.1:1"], token: () => "token" });
  const chat = new Chat(client, { user: "ann" });
  const message = {
    sender: "hook:0123456789abcdef",
    sender_alias: "hook:0123456789abcdef023ae92c",
  };
  const covered = ["bob", message.sender, "cem", "hook:fedcba9876543210"].map((user) => {
    chat.people.blocked.value = [user];
    return chat.people.isBlocked(message);
  });
  chat.close();
  await client.close();
  expect(covered).toEqual([true, true, false, false]);
});
