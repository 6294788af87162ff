// This browser's sound and quiet hours. The service worker reads a copy from the cache.

import { scoped } from "../connection/session.ts";
import { isEmbedded } from "../embed/host.ts";
import { storedSignal } from "../storage/local.ts";

/** Local times as `HH:MM`. The end is exclusive, and may be on the next day. */
interface QuietHours {
  from: string;
  to: string;
}

/** The minimum time since the last sound, so that a busy group does not ring continuously. */
const PAUSE_MS = { urgent: 500, ordinary: 10_000 };
const HEAD_START_MS = 200;
const CLAIM_MS = 5_000;
const NOTES_HZ = [660, 880];

export const sound = storedSignal("sound", true);
export const quietHours = storedSignal<QuietHours | undefined>("quiet-hours", undefined);
const soundedAt = { urgent: -Infinity, ordinary: -Infinity };

export function isQuietTime(): boolean {
  if (!quietHours.value) return false;
  const { from, to } = quietHours.value;
  const now = new Date().toTimeString().slice(0, 5);
  return from <= to ? from <= now && now < to : from <= now || now < to;
}

/** Returns true in only one tab for each message. The tab that the user attends to is preferred. */
export async function claimAlert(message: string, isAttended: boolean): Promise<boolean> {
  // The host decides how to alert its user.
  if (isEmbedded) return false;
  const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));
  if (!isAttended) await sleep(HEAD_START_MS);
  if (!mayPlay()) await sleep(HEAD_START_MS / 2);
  return new Promise((resolve) =>
    navigator.locks.request(scoped(`alert/${message}`), { ifAvailable: true }, (lock) => {
      resolve(lock !== null);
      return lock && sleep(CLAIM_MS);
    }),
  );
}

export function chime(kind: keyof typeof PAUSE_MS): void {
  if (!sound.value || !mayPlay() || performance.now() < soundedAt[kind] + PAUSE_MS[kind]) return;
  soundedAt[kind] = performance.now();
  // A running context would keep the audio device awake.
  const audio = new AudioContext();
  setTimeout(() => audio.close(), 1_500);
  for (const [index, frequency] of NOTES_HZ.entries()) {
    const start = audio.currentTime + 0.12 * index;
    const note = new OscillatorNode(audio, { frequency });
    const volume = new GainNode(audio);
    volume.gain.setValueAtTime(0.15, start).exponentialRampToValueAtTime(0.001, start + 0.4);
    note.connect(volume).connect(audio.destination);
    note.start(start);
    note.stop(start + 0.4);
  }
}

/** Browsers allow sound only after the user has interacted with the page. */
function mayPlay(): boolean {
  return navigator.userActivation.hasBeenActive;
}
