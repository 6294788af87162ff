/** Tests the parts of `src/mls` that need no server. tests/browser/sdk tests the rest. */

import { expect, test, vi } from "vitest";
import type { Link, ServerFrame } from "../src/index.ts";
import { toUtf8 } from "../src/mls/bytes.ts";
import { frank, newPlaintext, parseContent, unfrank } from "../src/mls/content.ts";
import { type Commit, Group, type Identity, newIdentity, newKeyPackage } from "../src/mls/group.ts";
import { isEncrypted, withCipher } from "../src/mls/link.ts";
import { deferred } from "../src/waiting.ts";

const PLAIN = "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6";
const ENCRYPTED = "cnv_ceaacaacaabqbysnjrjqaaihbaequcymbuha6";

/** The devices of a group, each with its own saved state. */
class Devices {
  readonly #identities = new Map<string, Identity>();
  readonly #groups = new Map<string, string>();
  #groupInfo = "";

  async create(user: string): Promise<void> {
    this.#groups.set(user, (await Group.create(btoa("id"), await this.#identity(user))).save());
  }

  /** Each letter of `add` and `remove` is a user. */
  async commit(committer: string, add: string, remove = ""): Promise<void> {
    const identities = await Promise.all([...add].map((user) => this.#identity(user)));
    const added = await Promise.all(
      identities.map(async (identity) => ({ identity, own: await newKeyPackage(identity) })),
    );
    const group = this.#group(committer);
    const removed = group.leaves.filter(({ user }) => remove.includes(user));
    const commit = await group.commit(
      added.map(({ own }) => own.keyPackage),
      removed,
    );
    await this.#deliver(committer, commit, remove);
    for (const { identity, own } of added)
      this.#groups.set(
        identity.user,
        (await Group.join(commit.welcome ?? "", own, identity)).save(),
      );
  }

  async joinExternally(user: string): Promise<void> {
    const commit = await Group.joinExternally(this.#groupInfo, await this.#identity(user));
    if (this.#groups.has(user))
      expect(await this.#group(user).process(commit.commit)).toBeUndefined();
    await this.#deliver(user, commit, "");
  }

  async expectReaders(sender: string, readers: string): Promise<void> {
    const { ciphertext } = await this.#group(sender).encrypt(toUtf8("hello"), toUtf8("tag"));
    const others = [...this.#groups.keys()].filter((user) => user !== sender);
    expect(others.sort().join("")).toBe(readers);
    for (const user of others)
      expect(await this.#group(user).decrypt(ciphertext)).toMatchObject({
        user: sender,
        data: toUtf8("hello"),
      });
  }

  async #deliver(committer: string, { commit, next, groupInfo }: Commit, removed: string) {
    for (const user of [...this.#groups.keys()].filter((user) => user !== committer)) {
      const group = await this.#group(user).process(commit);
      expect(group === undefined, `${user} is removed`).toBe(removed.includes(user));
      if (group) this.#groups.set(user, group.save());
      else this.#groups.delete(user);
    }
    this.#groups.set(committer, next.save());
    this.#groupInfo = groupInfo;
  }

  #group(user: string): Group {
    return Group.restore(this.#groups.get(user) ?? "");
  }

  async #identity(user: string): Promise<Identity> {
    const identity = this.#identities.get(user) ?? (await newIdentity({ user, device: "1" }));
    this.#identities.set(user, identity);
    return identity;
  }
}

test("a device joins a tree in which only some of its ancestors list it as unmerged", async () => {
  const devices = new Devices();
  await devices.create("a");
  await devices.commit("a", "bcdef");
  await devices.commit("a", "", "b");
  await devices.commit("c", "");
  await devices.commit("e", "gh");
  await devices.expectReaders("g", "acdefh");
});

test("one commit can give a leaf to another device, or to the same one again", async () => {
  const devices = new Devices();
  await devices.create("a");
  await devices.commit("a", "bc");
  await devices.commit("a", "d", "b");
  await devices.commit("a", "c", "c");
  await devices.expectReaders("c", "ad");
});

test("a device joins by external commit, and replaces its own old leaf", async () => {
  const devices = new Devices();
  await devices.create("a");
  await devices.commit("a", "b");
  await devices.joinExternally("c");
  await devices.joinExternally("b");
  await devices.expectReaders("b", "ac");
});

test("content with a wrong franking tag or malformed fields is rejected", async () => {
  const valid = { body: "hello", client_msg_id: "1" };
  const plaintext = newPlaintext(JSON.stringify(valid));
  const { data, tag } = await frank(plaintext);
  expect(await unfrank(data, tag)).toEqual(plaintext);
  await expect(unfrank(data, tag.toReversed())).rejects.toThrow("franking");
  expect(parseContent(JSON.stringify({ ...valid, mentions: null }))).toEqual(valid);
  const malformed = [
    { body: 1 },
    { mentions: "a" },
    { mentions: [1] },
    { attachments: [{ media_id: "m" }] },
  ];
  for (const fields of malformed)
    expect(parseContent(JSON.stringify({ ...valid, ...fields }))).toBeUndefined();
});

test("a frame that waits for decryption delays only its conversation and `sync.done`", async () => {
  expect([PLAIN, ENCRYPTED, "", "cnv_?"].map(isEncrypted)).toEqual([false, true, false, false]);
  const gate = deferred();
  const inner: Link = { send() {}, close() {} };
  const link = withCipher(inner, {
    send: () => Promise.reject(),
    receive: (_, frame) => gate.promise.then(() => frame),
  });
  const seen: string[] = [];
  link.onFrame = (frame) => seen.push(`${frame?.id} ${frame?.type}`);
  const frames = [
    ["mls.commit", ENCRYPTED],
    ["message.new", ENCRYPTED],
    ["sync.done"],
    ["message.new", PLAIN],
  ];
  for (const [id, [type, conversation_id]] of frames.entries()) {
    const payload = { ver: id, epoch: 1 };
    inner.onFrame?.({ id: String(id), type, conversation_id, payload } as ServerFrame);
  }
  expect(seen).toEqual(["3 message.new"]);
  gate.resolve();
  await vi.waitUntil(() => seen.length === frames.length, { timeout: 60_000 });
  expect(seen.slice(1)).toEqual(["0 conversation.updated", "1 message.new", "2 sync.done"]);
});
