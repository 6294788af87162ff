/** Performs the core's I/O. `Host` in crates/clients/e2ee defines each call. */

import { sleep } from "../waiting.ts";
import { fromBase64, fromUtf8 } from "./bytes.ts";
import type { EncryptionOptions } from "./encryption.ts";
import { downloadFile, sealFile, uploadFile } from "./files.ts";
import type { KeyStore } from "./store.ts";
import type { EncryptedAttachment } from "./types.ts";

/** The only entry of the key store that does not belong to the core. */
const USER = "host/user";

export interface Environment extends EncryptionOptions {
  /** Aborts when `Encryption` closes. */
  signal: AbortSignal;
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
  const { http, keys, proxy, signal } = environment;
  switch (call.kind) {
    case "request": {
      const { method, path, body, fails_if_limited: failsIfLimited } = call.value;
      const input = { body: body ? JSON.parse(body) : undefined, signal, failsIfLimited };
      return JSON.stringify(await http.unchecked(method, path, input)) ?? "";
    }
    case "upload": {
      const [archive, key] = call.value;
      const sealed = await sealFile(new File([archive], "archive"), fromBase64(key));
      return JSON.stringify(await uploadFile(environment, sealed, { signal }));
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
export async function identify({ user, keys, http, signal }: Environment): Promise<string> {
  const known = user ?? (await keys.get(USER));
  if (known) return known;
  const { user_id } = await http.get("/v1/users/me", { signal });
  await keys.write(new Map([[USER, user_id]]));
  return user_id;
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
