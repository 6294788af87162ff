// The pictures of users and groups. Each is downloaded once and shared by all views that show it.

import { type Signal, signal } from "@preact/signals";
import { PICTURE_TYPE, readMedia } from "./media.ts";

const PICTURES_MAX = 512;
/** Anyone can choose their avatar, so a file without a thumbnail is loaded only if it is small. */
const ORIGINAL_BYTES_MAX = 1_000_000;
/** A new group avatar becomes readable a moment after the change that announces it. */
const RETRY_MS = [500, 2_000, 5_000, 30_000];

const urls = new Map<string, Signal<string | undefined>>();
/** Limits concurrent downloads, so that a long inbox does not delay the messages. */
const queues = [Promise.resolve(), Promise.resolve(), Promise.resolve()];

/** Returns the picture's URL. If it is not loaded yet, the calling view renders again later. */
export function avatarUrl(id: string): string | undefined {
  const url = urls.get(id) ?? signal<string | undefined>(undefined);
  if (!urls.delete(id)) enqueue(id, 0);
  urls.set(id, url);
  for (const [oldId, old] of urls) {
    if (urls.size <= PICTURES_MAX) break;
    URL.revokeObjectURL(old.peek() ?? "");
    urls.delete(oldId);
  }
  return url.value;
}

function enqueue(id: string, attempt: number): void {
  const retry = () => {
    if (attempt < RETRY_MS.length) setTimeout(enqueue, RETRY_MS[attempt], id, attempt + 1);
    else urls.delete(id);
  };
  queues.push(Promise.resolve(queues.shift()).then(() => download(id).catch(retry)));
}

async function download(id: string): Promise<void> {
  if (!urls.has(id)) return;
  const media = await readMedia(id);
  const source = media.thumbnail_url ?? (media.bytes <= ORIGINAL_BYTES_MAX && media.url);
  if (!source) return;
  const response = await fetch(source, { cache: "no-store", signal: AbortSignal.timeout(30_000) });
  if (!response.ok) throw new Error(`the avatar request returned ${response.status}`);
  const blob = await response.blob();
  const url = urls.get(id);
  if (url && PICTURE_TYPE.test(blob.type)) url.value ??= URL.createObjectURL(blob);
}
