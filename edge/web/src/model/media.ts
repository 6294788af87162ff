// Downloads attachments through an edge. The page's CSP allows no bucket origins, and allows images
// as blobs.

import { type AttachmentPayload, HearthError } from "@hearth/client";
import { http } from "../connection/session.ts";
import { loadEncryption } from "./encryption.ts";

const THUMBNAILS_MAX = 128;
/** Encrypted and moving pictures are shown at their full size. A larger one is not cached. */
const THUMBNAIL_BYTES_MAX = 1_000_000;
/** A PNG announces its animation before the pixels, but possibly after a colour profile. */
const HEADER_BYTES = 4_096;
const ANIMATED_HEADER = /^GIF8|^RIFF.{4}WEBPVP8X.*ANIM|^.PNG.*acTL/s;
const PLAYABLE_TYPE = /^(audio|video)\/[\w.+-]+(?=;|$)/;
const DOWNLOAD_URL_MS = 60_000;

/** Cached thumbnails, for rows that scroll back into view. */
const thumbnails = new Map<string, Picture>();

export interface Picture {
  blob: Blob;
  /** Whether this is the first frame of an animation. */
  canMove?: boolean;
}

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

/** Returns a picture that does not move. */
export function readThumbnail(file: AttachmentPayload, signal: AbortSignal): Promise<Picture> {
  return cached("still", file, async () => {
    if (isEncryptedFile(file)) return firstFrame(await decryptFile(file, signal));
    const { url, thumbnail_url } = await readMedia(file.media_id, signal);
    const range = { range: `bytes=0-${HEADER_BYTES - 1}` };
    const [blob, canMove] = await Promise.all([
      readBlob(thumbnail_url ?? url, signal),
      file.content_type !== "image/jpeg" &&
        readBlob(url, signal, range).then(isAnimated, () => false),
    ]);
    signal.throwIfAborted();
    return { blob, canMove };
  });
}

export function readImage(file: AttachmentPayload, signal: AbortSignal): Promise<Picture> {
  return cached("full", file, async () => {
    if (isEncryptedFile(file)) return { blob: await decryptFile(file, signal) };
    const { url } = await readMedia(file.media_id, signal);
    return { blob: await readBlob(url, signal) };
  });
}

async function cached(variant: string, file: AttachmentPayload, read: () => Promise<Picture>) {
  const id = `${variant} ${file.media_id} ${"key" in file ? file.key : ""}`;
  const picture = thumbnails.get(id) ?? (await read());
  if (picture.blob.size <= THUMBNAIL_BYTES_MAX) thumbnails.set(id, picture);
  for (const old of [...thumbnails.keys()].slice(0, -THUMBNAILS_MAX)) thumbnails.delete(old);
  return picture;
}

async function readBlob(url: string | undefined, signal: AbortSignal, headers = {}): Promise<Blob> {
  // Bypass the HTTP cache, so that nothing remains on disk after a sign-out.
  const response = url ? await fetch(url, { signal, headers, cache: "no-store" }) : undefined;
  if (!response?.ok) throw new HearthError({ code: "not_found", message: "the file is gone" });
  return response.blob();
}

async function isAnimated(blob: Blob): Promise<boolean> {
  const header = await blob.slice(0, HEADER_BYTES).arrayBuffer();
  return ANIMATED_HEADER.test(new TextDecoder("latin1").decode(header));
}

async function firstFrame(blob: Blob): Promise<Picture> {
  if (!(await isAnimated(blob))) return { blob };
  const frame = await createImageBitmap(blob);
  const canvas = new OffscreenCanvas(frame.width, frame.height);
  canvas.getContext("2d")?.drawImage(frame, 0, 0);
  frame.close();
  return { blob: await canvas.convertToBlob(), canMove: true };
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
