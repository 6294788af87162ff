/** Performs the core's I/O. `Host` in crates/clients/e2ee defines each call. */

import { isSameUser } from "../core/owner.ts";
import { HearthError, type Owner } from "../index.ts";
import { sleep } from "../waiting.ts";
import { partName } from "./backup.ts";
import { fromBase64, fromUtf8 } from "./bytes.ts";
import type { EncryptionOptions } from "./encryption.ts";
import { downloadFile, sealFile, uploadFile } from "./files.ts";
import type { KeyStore } from "./store.ts";
import type { EncryptedAttachment } from "./types.ts";

/** The only entries of the key store that do not belong to the core. */
const USER = "host/user";
const OWNER = "host/owner";

export interface Environment extends EncryptionOptions {
  /** Aborts when `Encryption` closes. */
  signal: AbortSignal;
  /** The owner of the key store. `identify` fills it. */
  keyOwner: Owner;
}

interface Request {
  method: string;
  path: string;
  body: string | null;
  fails_if_limited: boolean;
}

export type Call =
  | { kind: "request"; value: Request }
  | { kind: "upload"; value: [archive: string, key: string] }
  | { kind: "read" | "keys" | "lock"; value: string }
  | { kind: "download"; value: EncryptedAttachment }
  | { kind: "write"; value: [string, string | null][] }
  | { kind: "sleep"; value: number };

/** Returns the answer in the form that sdk/wasm/src/host.rs expects. */
export async function perform(environment: Environment, locks: Locks, call: Call): Promise<string> {
  const { http, keys, proxy, signal, keyOwner: owner } = environment;
  switch (call.kind) {
    case "request": {
      const { method, path, body, fails_if_limited: failsIfLimited } = call.value;
      const input = { body: body ? JSON.parse(body) : undefined, signal, failsIfLimited, owner };
      return JSON.stringify(await http.unchecked(method, path, input)) ?? "";
    }
    case "upload": {
      const [archive, key] = call.value;
      const sealed = await sealFile(new File([archive], "archive"), fromBase64(key));
      const file = new File([sealed.file], partName(archive), { type: sealed.file.type });
      return JSON.stringify(await uploadFile(environment, { ...sealed, file }, { signal }));
    }
    case "download":
      return fromUtf8(await downloadFile(http, call.value, { proxy, signal, isArchive: true }));
    case "read": {
      const value = await keys.get(call.value);
      return value === undefined ? "" : `=${value}`;
    }
    case "keys":
      return JSON.stringify(await keys.keys(call.value));
    case "write":
      await keys.write(new Map(call.value.map(([key, value]) => [key, value ?? undefined])));
      return "";
    case "lock":
      await locks.acquire(call.value);
      return call.value;
    case "sleep":
      await sleep(call.value, signal);
      return "";
  }
}

/** Returns the user's id. It is stored, so that decrypted messages can be read offline. */
export async function identify(environment: Environment): Promise<string> {
  const { keys, http, signal, keyOwner } = environment;
  let user = environment.user ?? (await keys.get(USER));
  if (!user) {
    user = (await http.get("/v1/users/me", { signal })).user_id;
    await keys.write(new Map([[USER, user]]));
  }
  Object.assign(keyOwner, { user }, JSON.parse((await keys.get(OWNER)) ?? "{}"));
  return user;
}

/** Throws if the key store is another user's than the client, and otherwise records its owner. */
export async function checkOwner({ owner, keyOwner, keys }: Environment): Promise<void> {
  const current = owner?.() ?? {};
  if (isSameUser(keyOwner, current) === false)
    throw new HearthError({ code: "unauthenticated", message: "the key store is another user's" });
  if (!current.user || (keyOwner.tenant && keyOwner.claims === current.claims)) return;
  await keys.write(new Map([[OWNER, JSON.stringify(Object.assign(keyOwner, current))]]));
}

/** The locks that one operation holds. */
export class Locks {
  readonly #store: KeyStore;
  readonly #releases = new Map<string, () => void>();

  constructor(store: KeyStore) {
    this.#store = store;
  }

  acquire(name: string): Promise<void> {
    return new Promise((acquired, failed) => {
      const hold = (release: () => void) => {
        this.#releases.set(name, release);
        acquired();
      };
      this.#store.lock(name, () => new Promise<void>(hold)).catch(failed);
    });
  }

  release(name: string): void {
    this.#releases.get(name)?.();
    this.#releases.delete(name);
  }

  releaseAll(): void {
    for (const name of this.#releases.keys()) this.release(name);
  }
}
