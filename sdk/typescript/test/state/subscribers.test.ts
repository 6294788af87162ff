import { expect, onTestFinished, test } from "vitest";
import { Client, type InboxEntry } from "../../src/index.ts";
import { Chat } from "../../src/state/index.ts";

test("among 1,000 conversations, an event updates only the subscribers that it concerns", async () => {
  const ids = Array.from({ length: 1_000 }, (_, number) => `c${number}`);
  const settings = { notify: "all", archived: false, pinned: false, marked_unread: false };
  const counts = { head_seq: 0, read_seq: 0, unread: 0, mentions: 0, last_ts_ms: 0 };
  const rows = ids.map(
    (conversation_id) => ({ conversation_id, ...counts, settings }) as InboxEntry,
  );
  const getItem = (key: string) => (key.endsWith("/inbox") ? JSON.stringify(rows) : null);
  const client = new Client({ edges: ["http://127.0.0.1:1"], token: () => "token" });
  const chat = new Chat(client, { user: "ann", cache: { getItem, setItem() {}, removeItem() {} } });
  onTestFinished(() => {
    chat.close();
    return client.close();
  });
  await chat.ready;

  const updated: string[] = [];
  for (const id of ids) {
    const { rows, typing } = chat.open(id);
    const signals = { row: chat.inbox.at(id), rows, typing, presence: chat.people.presence(id) };
    for (const [name, it] of Object.entries(signals))
      it.subscribe(() => updated.push(`${name} ${id}`));
  }
  for (const name of ["sorted", "badge"] as const)
    chat.inbox[name].subscribe(() => updated.push(name));
  const updatesOf = (change: () => unknown) => {
    updated.length = 0;
    change();
    return updated.sort();
  };

  const message = {
    seq: 1,
    ver: 1,
    epoch: 1,
    ts_ms: 1,
    message_id: "m",
    device_id: "d",
    body: "hi",
  };
  const payload = { ...message, sender: "bob" };
  expect(updatesOf(() => chat.apply({ type: "message", conversation: "c7", payload }))).toEqual([
    "badge",
    "row c7",
    "sorted",
  ]);
  const typing = { user_id: "bob", state: "start", expires_ms: 5_000 } as const;
  expect(
    updatesOf(() => chat.apply({ type: "typing", conversation: "c8", payload: typing })),
  ).toEqual(["typing c8"]);
  const presence = { user_id: "c9", state: "online" } as const;
  expect(updatesOf(() => chat.apply({ type: "presence", payload: presence }))).toEqual([
    "presence c9",
  ]);
});
