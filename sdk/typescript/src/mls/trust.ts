/**
 * Trust on first use: remembers each user's devices across all conversations, flags new ones, and
 * computes the safety numbers with which two users verify them.
 */

import { concat, fromBase64, sha256, toUtf8 } from "./bytes.ts";
import { credentialOf, type Leaf } from "./group.ts";
import { type KeyStore, Transaction } from "./store.ts";

const REMEMBERED_MAX = 200;

export interface Member {
  user: string;
  /** The user's devices that can read new messages. `isNew` lasts until `acknowledge` or `verify`. */
  devices: { device: string; isNew: boolean }[];
  /**
   * `changed`: a device or key appeared after this device first saw the user, in any conversation.
   * `verified`: `verify` has covered all of these devices.
   */
  trust: "unverified" | "verified" | "changed";
  /** Twelve groups of five digits. The other user sees the same unless the devices differ. */
  safetyNumber: string;
}

/** Lists of fingerprints. */
interface Trust {
  known: string[];
  unreviewed: string[];
  verified: string[];
}

/** Records leaves that have entered a group. */
export function observe(store: KeyStore, leaves: Leaf[]): Promise<void> {
  return store.lock("trust", async () => {
    const transaction = new Transaction(store);
    for (const [user, own] of byUser(leaves)) {
      const old = await transaction.get<Trust>(`trust/${user}`);
      const added = own.map(fingerprintOf).filter((it) => !old?.known.includes(it));
      if (added.length === 0) continue;
      transaction.set(`trust/${user}`, {
        known: union(old?.known ?? [], added),
        unreviewed: old ? union(old.unreviewed, added) : [],
        verified: old?.verified ?? [],
      } satisfies Trust);
    }
    await transaction.commit();
  });
}

/** Clears the warning about a user's new devices, and marks the given leaves as verified. */
export function review(store: KeyStore, user: string, verified: Leaf[]): Promise<void> {
  return store.lock("trust", async () => {
    const transaction = new Transaction(store);
    const old = await transaction.get<Trust>(`trust/${user}`);
    if (!old) return;
    const all = union(old.verified, verified.map(fingerprintOf));
    transaction.set(`trust/${user}`, { ...old, unreviewed: [], verified: all } satisfies Trust);
    await transaction.commit();
  });
}

export async function membersOf(store: KeyStore, leaves: Leaf[], me: string): Promise<Member[]> {
  const users = byUser(leaves);
  const ownHalf = await safetyHalf(users.get(me) ?? []);
  const describe = async ([user, own]: [string, Leaf[]]): Promise<Member> => {
    const stored = await new Transaction(store).get<Trust>(`trust/${user}`);
    const { unreviewed = [], verified = [] } = stored ?? {};
    const isVerified = own.every((leaf) => verified.includes(fingerprintOf(leaf)));
    return {
      user,
      devices: own.map((it) => ({
        device: it.device,
        isNew: unreviewed.includes(fingerprintOf(it)),
      })),
      trust: unreviewed.length > 0 ? "changed" : isVerified ? "verified" : "unverified",
      safetyNumber: [ownHalf, await safetyHalf(own)].sort().join(" "),
    };
  };
  return Promise.all([...users].map(describe));
}

export function fingerprintOf({ device, signatureKey }: Leaf): string {
  return `${signatureKey} ${device}`;
}

/** Returns one user's half of a safety number, as defined in docs/reference/encryption.md. */
async function safetyHalf(leaves: Leaf[]): Promise<string> {
  const withLength = (bytes: Uint8Array) => concat([bytes.length >> 8, bytes.length & 255], bytes);
  const order = (leaf: Leaf) => String.fromCharCode(...credentialOf(leaf));
  const fields = [...leaves]
    .sort((a, b) => (order(a) < order(b) ? -1 : 1))
    .flatMap((leaf) => [credentialOf(leaf), fromBase64(leaf.signatureKey)].map(withLength));
  const hash = await sha256(concat(toUtf8("hearth safety number v1"), ...fields));
  const groups = [0, 5, 10, 15, 20, 25].map((at) => {
    const value = hash.subarray(at, at + 5).reduce((sum, byte) => sum * 256 + byte, 0);
    return String(value % 100_000).padStart(5, "0");
  });
  return groups.join(" ");
}

function byUser(leaves: Leaf[]): Map<string, Leaf[]> {
  const users = new Map<string, Leaf[]>();
  for (const leaf of leaves) users.set(leaf.user, [...(users.get(leaf.user) ?? []), leaf]);
  return users;
}

function union(a: string[], b: string[]): string[] {
  return [...new Set([...a, ...b])].slice(-REMEMBERED_MAX);
}
