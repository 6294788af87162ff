/** This device's signature key, and the key packages with which others add it to groups. */

import type { Http } from "../index.ts";
import { digestOf } from "./bytes.ts";
import { type Context, hasCode, tryLater } from "./context.ts";
import {
  Group,
  type Identity,
  KEY_PACKAGE_LIFETIME_MS,
  newIdentity,
  newKeyPackage,
  type OwnKeyPackage,
  readWelcome,
} from "./group.ts";
import { type KeyStore, Transaction } from "./store.ts";

const BATCH = 20;
const AVAILABLE_MIN = 10;
const RENEW_AFTER_MS = KEY_PACKAGE_LIFETIME_MS / 2;
/** Private keys outlive their package, because the device may read its Welcome much later. */
const KEEP_MS = 3 * KEY_PACKAGE_LIFETIME_MS;
const KEPT_MAX = 500;

interface StoredPackage extends OwnKeyPackage {
  createdAtMs: number;
  isLastResort: boolean;
}

export function loadIdentity(store: KeyStore, http: Http, device: string): Promise<Identity> {
  return store.lock("identity", async () => {
    const transaction = new Transaction(store);
    let identity = await transaction.get<Identity>("identity");
    if (!identity) {
      identity = await newIdentity({ user: (await http.get("/v1/users/me")).user_id, device });
      transaction.set("identity", identity);
      await transaction.commit();
    }
    if (identity.device !== device)
      throw new Error(`the key store belongs to the device ${identity.device}`);
    return identity;
  });
}

/** Uploads key packages if the server has few left, or if they will expire soon. */
export function refillKeyPackages({ http, store, identity, signal }: Context): Promise<void> {
  return store.lock("packages", async () => {
    const route = "/v1/devices/{device_id}/key-packages";
    const request = { path: { device_id: identity.device }, signal };
    const transaction = new Transaction(store);
    const createdAtMs = Date.now();
    const isFresh =
      createdAtMs - ((await transaction.get<number>("published")) ?? 0) < RENEW_AFTER_MS;
    if (isFresh && (await http.get(route, request)).available >= AVAILABLE_MIN) return;
    await dropOldPackages(transaction);
    const packages: string[] = [];
    for (let n = 0; n <= BATCH; n++) {
      const own = await newKeyPackage(identity);
      storeKeyPackage(transaction, own, n === 0);
      packages.push(own.keyPackage);
    }
    // The private keys must be durable before anyone can use the packages.
    await transaction.commit();
    const [last_resort, ...key_packages] = packages;
    await http.put(route, { ...request, body: { key_packages, last_resort } }).catch((error) => {
      // A retry after a lost response is rejected too. The next attempt has new packages.
      throw hasCode(error, "bad_request") ? tryLater(error.message) : error;
    });
    transaction.set("published", createdAtMs);
    await transaction.commit();
  });
}

export function storeKeyPackage(
  transaction: Transaction,
  own: OwnKeyPackage,
  isLastResort = false,
): void {
  const stored: StoredPackage = { ...own, createdAtMs: Date.now(), isLastResort };
  transaction.set(`package/${own.ref}`, stored);
}

/**
 * Finds the key package for a Welcome, and consumes it in the transaction. Returns a function that
 * joins the group and throws only if the Welcome is invalid.
 */
export async function acceptWelcome(
  transaction: Transaction,
  identity: Identity,
  welcome: string,
): Promise<(() => Promise<Group>) | undefined> {
  const { refs, groupInfo } = readWelcome(welcome);
  for (const ref of refs) {
    const own = await transaction.get<StoredPackage>(`package/${ref}`);
    if (!own) continue;
    // A last-resort package stays, and joining the same epoch twice would reuse its message keys.
    const used = `welcome/${ref}/${await digestOf(groupInfo)}`;
    if (await transaction.get(used)) return undefined;
    if (own.isLastResort) transaction.set(used, true);
    else transaction.set(`package/${ref}`, undefined);
    return () => Group.join(welcome, own, identity);
  }
  return undefined;
}

async function dropOldPackages(transaction: Transaction): Promise<void> {
  const all = await transaction.list<StoredPackage>("package/");
  all.sort(([, a], [, b]) => b.createdAtMs - a.createdAtMs);
  for (const [index, [ref, { createdAtMs }]] of all.entries()) {
    if (index < KEPT_MAX && Date.now() - createdAtMs < KEEP_MS) continue;
    transaction.set(`package/${ref}`, undefined);
    for (const [digest] of await transaction.list(`welcome/${ref}/`))
      transaction.set(`welcome/${ref}/${digest}`, undefined);
  }
}
