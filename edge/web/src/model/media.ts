// Downloads attachments through an edge. The page's CSP allows no bucket origins, and allows images
// as blobs.

import { type AttachmentPayload, HearthError } from "@hearth/client";
import { http } from "../connection/session.ts";

const THUMBNAILS_MAX = 128;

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

export async function readThumbnail(id: string, signal: AbortSignal): Promise<Blob> {
  const blob = thumbnails.get(id) ?? (await readImage(id, signal, "thumbnail_url"));
  thumbnails.set(id, blob);
  for (const old of [...thumbnails.keys()].slice(0, -THUMBNAILS_MAX)) thumbnails.delete(old);
  return blob;
}

export async function readImage(
  id: string,
  signal: AbortSignal,
  size: "url" | "thumbnail_url" = "url",
): Promise<Blob> {
  const media = await readMedia(id, signal);
  const url = media[size] ?? media.url;
  // Bypass the HTTP cache, so that nothing remains on disk after a sign-out.
  const response = url ? await fetch(url, { signal, cache: "no-store" }) : undefined;
  if (!response?.ok) throw new HearthError({ code: "not_found", message: "the file is gone" });
  return response.blob();
}

/** Downloads a file. The signed URL is requested only now, because it expires within minutes. */
export async function download(id: string): Promise<void> {
  const { url: href, name } = await readMedia(id);
  // Open in a new tab, so that a response from another edge can never replace the page.
  Object.assign(document.createElement("a"), { href, download: name, target: "_blank" }).click();
}
