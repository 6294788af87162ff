// Records the microphone into a file with the MediaStream Recording API.

import { t } from "../text/language.ts";

/** Formats and their file extensions, in order of preference. Older Safari records only MP4. */
const FORMATS = [
  ["audio/webm;codecs=opus", "webm"],
  ["audio/mp4", "m4a"],
];
const BITS_PER_SECOND = 48_000;

export interface Recording {
  /** Resolves after `stop`, or when the microphone is disconnected. */
  file: Promise<File>;
  stop(): void;
}

/** Asks for the microphone and starts recording. The microphone is released when it stops. */
export async function record(): Promise<Recording> {
  const stream = await navigator.mediaDevices.getUserMedia({ audio: true }).catch(() => {
    throw new Error(t.noMicrophone);
  });
  const [type, extension = "ogg"] =
    FORMATS.find(([type = ""]) => MediaRecorder.isTypeSupported(type)) ?? [];
  const recorder = new MediaRecorder(stream, {
    mimeType: type,
    audioBitsPerSecond: BITS_PER_SECOND,
  });
  // Without a time slice, all data arrives in one event at the end.
  const file = new Promise<File>((resolve) => {
    recorder.ondataavailable = ({ data }) => {
      for (const track of stream.getTracks()) track.stop();
      const [type] = data.type.split(";");
      resolve(new File([data], `${t.voiceMessage}.${extension}`, { type }));
    };
  });
  recorder.start();
  return { file, stop: () => recorder.stop() };
}
