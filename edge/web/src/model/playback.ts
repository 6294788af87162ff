// The one audio or video file that is open. It outlives its row in the virtualized list.

import type { AttachmentPayload, ClientEvent } from "@hearth/client";
import { signal } from "@preact/signals";

/** The message of a file, and the thread in which it is shown. */
export interface Origin {
  conversation: string;
  seq: number;
  thread?: number;
}

export interface Playback {
  key: string;
  file: AttachmentPayload;
  /** Absent for a file in a dialog, which plays only while that is open. */
  origin?: Origin;
}

export const playback = signal<Playback | undefined>(undefined);
/** The player's place in its message, while that is rendered. */
export const playerSlot = signal<HTMLElement | undefined>(undefined);

export function stopPlayback(): void {
  playback.value = undefined;
}

export function apply(event: ClientEvent): void {
  const origin = playback.value?.origin;
  if (!origin || !("conversation" in event) || event.conversation !== origin.conversation) return;
  if (event.type === "left" || (event.type === "deleted" && event.payload.seq === origin.seq))
    stopPlayback();
}
