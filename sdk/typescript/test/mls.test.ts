/** Tests the host of the WebAssembly module without a server. tests/browser/sdk tests the rest. */

import { createDecipheriv } from "node:crypto";
import { readFileSync } from "node:fs";
import { afterEach, expect, test, vi } from "vitest";
import { HearthError, Http } from "../src/index.ts";
import { Encryption, encryptFile, MemoryKeyStore } from "../src/mls/index.ts";
import { Jobs } from "../src/mls/jobs.ts";
import { deferred } from "../src/waiting.ts";

const ENCRYPTED = "cnv_ceaacaacaabqbysnjrjqaaihbaequcymbuha6";
const FIXTURES = new URL("../../../crates/services/media/fixtures/", import.meta.url);

afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
});

/** A device whose user already has an identity. */
function furtherDevice(keys = new MemoryKeyStore(), onRequest = () => {}) {
  const fetch = async () => {
    onRequest();
    return Response.json({ now_ms: 1, identity_key: btoa("k".repeat(32)) });
  };
  const http = new Http({ edges: ["http://edge.test"], fetch });
  return new Encryption({ http, user: "ann", device: "phone", keys });
}

test("secrets are random, and survive a restart", async () => {
  const keys = new MemoryKeyStore();
  const devices = [furtherDevice(keys), furtherDevice(keys), furtherDevice()];
  const [first, same, other] = await Promise.all(devices.map((it) => it.account()));
  expect(first).toMatchObject({ status: "unapproved", hasBackup: false });
  expect(same?.approvalCode).toBe(first?.approvalCode);
  expect(other?.approvalCode).not.toBe(first?.approvalCode);
});

test("a trap fails every operation in progress, releases the locks, and is recovered from", async () => {
  const onRequest = vi.fn().mockImplementationOnce(() => {
    vi.spyOn(crypto, "getRandomValues").mockImplementationOnce(() => {
      throw new WebAssembly.RuntimeError("unreachable");
    });
  });
  const device = furtherDevice(undefined, onRequest);
  const failure = { reason: { code: "internal" } };
  const outcomes = await Promise.allSettled([device.account(), device.account()]);
  expect(outcomes).toMatchObject([failure, failure]);
  expect(await device.account()).toMatchObject({ status: "unapproved" });
});

test("a device that closes during a write keeps its lock until the write has ended", async () => {
  const [keys, started, gate] = [new MemoryKeyStore(), deferred(), deferred()];
  vi.spyOn(keys, "write").mockImplementationOnce(() => {
    started.resolve();
    return gate.promise;
  });
  const [first, second] = [furtherDevice(keys), furtherDevice(keys)];
  const closed = first.bindDirect(ENCRYPTED, "bob").catch((error) => error.code);
  await started.promise;
  first.close();
  const onMembers = vi.fn();
  const members = second.members(ENCRYPTED).then(onMembers);
  await second.account();
  expect(onMembers).not.toHaveBeenCalled();
  gate.resolve();
  await members;
  expect(await closed).toBe("closed");
});

test("equal jobs run once, four run at a time, and only transient failures are repeated", async () => {
  vi.useFakeTimers();
  const gate = deferred();
  const run = vi.fn(() => gate.promise);
  const jobs = new Jobs({ run, onError() {} }, new AbortController().signal);
  jobs.schedule({ settle: "a" }, 60_000);
  for (const id of "aabcde") jobs.schedule({ settle: id }, 0);
  await vi.runAllTimersAsync();
  expect(run).toHaveBeenCalledTimes(4);
  for (const code of ["unreachable", "forbidden"] as const)
    run.mockRejectedValueOnce(new HearthError({ code, message: code }));
  gate.resolve();
  await vi.runAllTimersAsync();
  expect(run).toHaveBeenCalledTimes(6);
});

const fixture = (name: string) => new File([readFileSync(new URL(name, FIXTURES))], name);

test.each(["palette.png", "lossy.webp", "keys.mov"])(
  "%s loses its location before it is encrypted",
  async (name) => {
    const { file, attachment } = await encryptFile(fixture(name));
    const [sealed, key] = [
      Buffer.from(await file.arrayBuffer()),
      Buffer.from(attachment.key, "base64"),
    ];
    const cipher = createDecipheriv("aes-256-gcm", key, sealed.subarray(0, 12));
    const plain = Buffer.concat([
      cipher.setAuthTag(sealed.subarray(-16)).update(sealed.subarray(12, -16)),
      cipher.final(),
    ]);
    expect((await fixture(name).text()).includes("52.52")).toBe(true);
    expect([plain.includes("52.52"), plain.length]).toEqual([false, attachment.bytes]);
  },
);

test("a video whose location cannot be removed is rejected", async () => {
  await expect(encryptFile(fixture("located.flv"))).rejects.toMatchObject({ code: "rejected" });
});
