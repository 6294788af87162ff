// Streams an audio or video attachment with the browser's own controls.

import type { AttachmentPayload } from "@hearth/client";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { decryptFile, isEncryptedFile, kindOf, readMedia } from "../../model/media.ts";
import { errorText } from "../../model/notices.ts";
import { t } from "../../text/language.ts";
import "./media.css";

export function Player({ file }: { file: AttachmentPayload }) {
  const ref = useRef<HTMLVideoElement>(null);
  const loadedAt = useRef<number>(undefined);
  const [error, setError] = useState<string>();
  // Also runs after an error, because the signed URL expires and its edge can fail. A second error
  // at the same position means that the file cannot be played.
  const load = async () => {
    const currentTime = ref.current?.currentTime ?? 0;
    if (loadedAt.current === currentTime) return setError(t.cannotPlay);
    loadedAt.current = currentTime;
    try {
      const source = isEncryptedFile(file)
        ? await decryptFile(file)
        : await readMedia(file.media_id);
      if (!ref.current) return;
      URL.revokeObjectURL(ref.current.src);
      const src = source instanceof Blob ? URL.createObjectURL(source) : source.url;
      Object.assign(ref.current, { src, currentTime });
    } catch (error) {
      setError(errorText(error));
    }
  };
  useEffect(() => void load(), []);
  useLayoutEffect(() => {
    const element = ref.current;
    element?.focus({ preventScroll: true });
    // A detached element would keep its download open.
    return () => {
      URL.revokeObjectURL(element?.src ?? "");
      element?.removeAttribute("src");
      element?.load();
    };
  }, []);
  if (error)
    return (
      <p class="hint error" role="alert">
        {error}
      </p>
    );
  const props = { ref, controls: true, autoplay: true, "aria-label": file.name, onError: load };
  return kindOf(file) === "video" ? <video playsInline {...props} /> : <audio {...props} />;
}
