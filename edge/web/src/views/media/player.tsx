// Streams an audio or video attachment with the browser's own controls. The media element moves
// between its message and a floating dock, so it is created outside of Preact.

import type { AttachmentPayload } from "@hearth/client";
import { useLayoutEffect, useRef } from "preact/hooks";
import { decryptFile, isEncryptedFile, kindOf, readMedia } from "../../model/media.ts";
import { toastOnError } from "../../model/notices.ts";
import { type Playback, playback, playerSlot, stopPlayback } from "../../model/playback.ts";
import { paths } from "../../route.ts";
import { t } from "../../text/language.ts";
import { IconButton } from "../controls/icon.tsx";
import "./media.css";

export function Player({ current }: { current: Playback }) {
  const { file, origin } = current;
  const dock = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    const controller = new AbortController();
    const element = createPlayer(file, controller.signal);
    element.onended = () => playerSlot.value || stopPlayback();
    // An element keeps playing if it returns to the document within the same task.
    const unsubscribe = playerSlot.subscribe((slot) => {
      const isPaused = element.paused && element.readyState > 0;
      // The slot also disappears when another file has been started.
      if (playback.value !== current) return;
      if (!slot && (!origin || isPaused)) stopPlayback();
      else (slot ?? dock.current)?.append(element);
    });
    element.focus({ preventScroll: true });
    return () => {
      unsubscribe();
      controller.abort();
      // A detached element would keep its download open.
      URL.revokeObjectURL(element.src);
      element.removeAttribute("src");
      element.load();
      element.remove();
    };
  }, []);
  return (
    <aside class="dock" aria-label={file.name} hidden={Boolean(playerSlot.value)}>
      <p class="setting">
        <a class="clip" href={origin && paths.message(origin.conversation, origin.seq)}>
          <bdi>{file.name}</bdi>
        </a>
        <IconButton icon="close" label={t.stopPlaying} onClick={stopPlayback} />
      </p>
      <div ref={dock} />
    </aside>
  );
}

function createPlayer(file: AttachmentPayload, signal: AbortSignal): HTMLMediaElement {
  const element = document.createElement(kindOf(file) === "video" ? "video" : "audio");
  let loadedAt: number | undefined;
  // Also runs after an error, because the signed URL expires and its edge can fail. A second error
  // at the same position means that the file cannot be played.
  const load = async () => {
    const { currentTime } = element;
    try {
      if (loadedAt === currentTime) throw new Error(t.cannotPlay);
      loadedAt = currentTime;
      const source = isEncryptedFile(file)
        ? await decryptFile(file, signal)
        : await readMedia(file.media_id, signal);
      signal.throwIfAborted();
      URL.revokeObjectURL(element.src);
      const src = source instanceof Blob ? URL.createObjectURL(source) : source.url;
      Object.assign(element, { src, currentTime });
    } catch (error) {
      if (signal.aborted) return;
      stopPlayback();
      throw error;
    }
  };
  element.onerror = () => toastOnError(load());
  toastOnError(load());
  const options = { controls: true, autoplay: true, playsInline: true, ariaLabel: file.name };
  return Object.assign(element, options);
}
