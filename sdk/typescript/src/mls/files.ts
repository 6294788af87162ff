/** Encrypted attachments: AES-256-GCM under a fresh key, which travels inside the message. */

import {
  type AttachmentPayload,
  FileUpload,
  HearthError,
  type Http,
  type UploadOptions,
} from "../index.ts";
import { type Bytes, concat, fromBase64, randomBytes, sha256, toBase64 } from "./bytes.ts";
import type { EncryptedAttachment } from "./types.ts";
import { Instance, type WasmSources } from "./wasm.ts";

const NONCE_BYTES = 12;

export interface EncryptedFile {
  file: File;
  attachment: Omit<EncryptedAttachment, "media_id">;
}

/**
 * Removes the location and other metadata from a picture, video or recording, and encrypts the file
 * in memory. Throws `rejected` if a location cannot be removed. Upload `file` with `FileUpload`, and
 * send `attachment` with the resulting `media_id`. `Encryption.upload` does both steps.
 */
export async function encryptFile(
  plain: File,
  { wasm }: { wasm?: WasmSources } = {},
): Promise<EncryptedFile> {
  // The file gets its own instance, because the memory of one never shrinks.
  const instance = await Instance.create(
    wasm?.metadata ?? new URL("./metadata.wasm", import.meta.url),
  );
  const [stripped] = instance.enter(new Uint8Array(await plain.arrayBuffer()), (it) => it.strip());
  if (!stripped) {
    const message = "the location cannot be removed from this file";
    throw new HearthError({ code: "rejected", message });
  }
  return sealFile(new File([stripped.data], plain.name, { type: plain.type }));
}

export async function sealFile(plain: File, key: Bytes = randomBytes(32)): Promise<EncryptedFile> {
  const sealed = await seal(key, new Uint8Array(await plain.arrayBuffer()));
  const type = "application/octet-stream";
  const attachment = {
    name: plain.name,
    content_type: plain.type || type,
    bytes: plain.size,
    key: toBase64(key),
    sha256: toBase64(await sha256(sealed)),
  };
  return { file: new File([sealed], "file", { type }), attachment };
}

export async function uploadFile(
  { http, proxy }: { http: Http; proxy?: boolean },
  { file, attachment }: EncryptedFile,
  options?: UploadOptions,
): Promise<EncryptedAttachment> {
  const { media_id } = await new FileUpload(http, file, { proxy }).run(options);
  return { ...attachment, media_id };
}

export async function downloadFile(
  http: Http,
  attachment: AttachmentPayload & Partial<EncryptedAttachment>,
  { proxy, signal, isArchive }: { proxy?: boolean; signal?: AbortSignal; isArchive?: boolean },
): Promise<Bytes> {
  const invalid = new HearthError({ code: "rejected", message: "the file cannot be decrypted" });
  if (!attachment.key) throw invalid;
  const path = { id: attachment.media_id };
  const { url } = await http.get("/v1/media/{id}", { path, query: { proxy }, signal });
  const response = url ? await fetch(url, { signal, cache: "no-store" }) : undefined;
  if (!response?.ok) {
    const code = response && response.status !== 404 ? "unreachable" : "not_found";
    throw new HearthError({ code, message: "the file could not be downloaded" });
  }
  const sealed = new Uint8Array(await response.arrayBuffer());
  // Only the user's own devices have the key of an archive, so it needs no hash.
  if (!isArchive && toBase64(await sha256(sealed)) !== attachment.sha256) throw invalid;
  try {
    return await unseal(fromBase64(attachment.key), sealed);
  } catch {
    throw invalid;
  }
}

/** Returns a random nonce followed by the output of AES-256-GCM. */
async function seal(key: Bytes, data: Bytes): Promise<Bytes> {
  const iv = randomBytes(NONCE_BYTES);
  const sealed = await crypto.subtle.encrypt({ name: "AES-GCM", iv }, await aesKey(key), data);
  return concat(iv, new Uint8Array(sealed));
}

async function unseal(key: Bytes, sealed: Bytes): Promise<Bytes> {
  const algorithm = { name: "AES-GCM", iv: sealed.subarray(0, NONCE_BYTES) };
  const data = sealed.subarray(NONCE_BYTES);
  return new Uint8Array(await crypto.subtle.decrypt(algorithm, await aesKey(key), data));
}

function aesKey(key: Bytes): Promise<CryptoKey> {
  return crypto.subtle.importKey("raw", key, "AES-GCM", false, ["encrypt", "decrypt"]);
}
