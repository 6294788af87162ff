// Stores the refresh token, encrypted with a key that scripts can use but not export.

import { Database } from "../storage/database.ts";

interface EncryptedSecret {
  key: CryptoKey;
  iv: Uint8Array<ArrayBuffer>;
  data: ArrayBuffer;
}

const name = "AES-GCM";
const vault = new Database("hearth/vault");

export async function saveSecret(scope: string, secret: string): Promise<void> {
  const key = await crypto.subtle.generateKey({ name, length: 256 }, false, ["encrypt", "decrypt"]);
  const iv = crypto.getRandomValues(new Uint8Array(12));
  const data = await crypto.subtle.encrypt({ name, iv }, key, new TextEncoder().encode(secret));
  await vault.write(scope, { key, iv, data } satisfies EncryptedSecret);
}

export async function readSecret(scope: string): Promise<string | undefined> {
  const encrypted = await vault.read<EncryptedSecret>(scope);
  if (!encrypted) return undefined;
  const { key, iv, data } = encrypted;
  return new TextDecoder().decode(await crypto.subtle.decrypt({ name, iv }, key, data));
}

export function deleteSecret(scope: string): Promise<void> {
  return vault.delete(scope);
}
