// Downloads attachments through an edge. The page's CSP allows no bucket origins, and allows images
// as blobs.

import { type AttachmentPayload, HearthError } from "@hearth/client";
import { http } from "../connection/session.ts";
import { loadEncryption } from "./encryption.ts";

const THUMBNAILS_MAX = 128;
/** An encrypted picture has no thumbnail. A larger one is not cached. */
const THUMBNAIL_BYTES_MAX = 1_000_000;
const PLAYABLE_TYPE = /^(audio|video)\/[\w.+-]+(?=;|$)/;
const DOWNLOAD_URL_MS = 60_000;

/** Cached thumbnails, for rows that scroll back into view. */
const thumbnails = new Map<string, Blob>();

/**
 * The image types that all browsers display. Excludes SVG, which would run as a document of this
 * origin if opened from its blob URL.
 */
export const PICTURE_TYPE = /^image\/(png|jpeg|gif|webp|avif)$/;

export function kindOf({ content_type = "", width }: AttachmentPayload) {
  if (width && PICTURE_TYPE.test(content_type)) return "picture";
  if (content_type.startsWith("video/")) return "video";
  return content_type.startsWith("audio/") ? "audio" : "other";
}

export function readMedia(id: string, signal?: AbortSignal) {
  return http.get("/v1/media/{id}", { path: { id }, query: { proxy: true }, signal });
}

export function isEncryptedFile(file: AttachmentPayload): boolean {
  return "key" in file;
}

/** The sender chooses the type, so only types that cannot run as a document are kept. */
export async function decryptFile(file: AttachmentPayload, signal?: AbortSignal): Promise<Blob> {
  const { content_type = "" } = file;
  const [type = "application/octet-stream"] =
    PICTURE_TYPE.exec(content_type) ?? PLAYABLE_TYPE.exec(content_type) ?? [];
  return new Blob([await (await loadEncryption()).download(file, signal)], { type });
}

export async function readThumbnail(file: AttachmentPayload, signal: AbortSignal): Promise<Blob> {
  const id = `${file.media_id} ${"key" in file ? file.key : ""}`;
  const blob = thumbnails.get(id) ?? (await readImage(file, signal, "thumbnail_url"));
  if (!isEncryptedFile(file) || blob.size <= THUMBNAIL_BYTES_MAX) thumbnails.set(id, blob);
  for (const old of [...thumbnails.keys()].slice(0, -THUMBNAILS_MAX)) thumbnails.delete(old);
  return blob;
}

export async function readImage(
  file: AttachmentPayload,
  signal: AbortSignal,
  size: "url" | "thumbnail_url" = "url",
): Promise<Blob> {
  if (isEncryptedFile(file)) return decryptFile(file, signal);
  const media = await readMedia(file.media_id, signal);
  const url = media[size] ?? media.url;
  // Bypass the HTTP cache, so that nothing remains on disk after a sign-out.
  const response = url ? await fetch(url, { signal, cache: "no-store" }) : undefined;
  if (!response?.ok) throw new HearthError({ code: "not_found", message: "the file is gone" });
  return response.blob();
}

/** Downloads a file. The signed URL is requested only now, because it expires within minutes. */
export async function download(file: AttachmentPayload): Promise<void> {
  if (isEncryptedFile(file)) {
    const href = URL.createObjectURL(await decryptFile(file));
    Object.assign(document.createElement("a"), { href, download: file.name ?? "" }).click();
    setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_URL_MS);
    return;
  }
  const { url: href, name } = await readMedia(file.media_id);
  // Open in a new tab, so that a response from another edge can never replace the page.
  Object.assign(document.createElement("a"), { href, download: name, target: "_blank" }).click();
}
