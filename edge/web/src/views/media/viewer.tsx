// Shows pictures one at a time at full size, with zoom.

import type { AttachmentPayload } from "@hearth/client";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { download, readImage, readThumbnail } from "../../model/media.ts";
import { toastOnError } from "../../model/notices.ts";
import { t } from "../../text/language.ts";
import { close, Dialog } from "../controls/dialog.tsx";
import { IconButton } from "../controls/icon.tsx";
import { useImage } from "../message/attachments.tsx";
import "./media.css";

const ZOOM_MAX = 8;
const SWIPE_PX = 60;

/** `pictures` may read signals. The viewer closes if the current picture is deleted. */
export function Viewer({ pictures, first }: { pictures(): AttachmentPayload[]; first: string }) {
  const [{ id, zoom }, setState] = useState({ id: first, zoom: 1 });
  // A forwarded picture can occur more than once.
  const files = [...new Map(pictures().map((file) => [file.media_id, file])).values()];
  const index = files.findIndex(({ media_id }) => media_id === id);
  const file = files[index];
  const move = (step: number) =>
    setState({ id: files.at((index + step) % files.length)?.media_id ?? id, zoom: 1 });
  const moveRight = (step: number) => zoom === 1 && move(document.dir === "rtl" ? -step : step);
  const setZoom = (zoom: number) => setState({ id, zoom: Math.min(ZOOM_MAX, Math.max(1, zoom)) });
  useLayoutEffect(() => {
    if (!file) close();
    const onKey = ({ key, ctrlKey, metaKey, altKey }: KeyboardEvent) => {
      if (ctrlKey || metaKey || altKey) return;
      if (key === "ArrowRight") moveRight(1);
      else if (key === "ArrowLeft") moveRight(-1);
      else if (key === "+" || key === "=") setZoom(zoom * 2);
      else if (key === "-") setZoom(zoom / 2);
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  });
  if (!file) return null;
  return (
    <Dialog title={file.name ?? ""}>
      <Viewport key={id} file={file} zoom={zoom} onZoom={setZoom} onSwipe={moveRight} />
      <div class="viewer-controls">
        {files.length > 1 && (
          <>
            <IconButton icon="back" label={t.previousPicture} onClick={() => move(-1)} />
            <span class="hint" dir="ltr" aria-live="polite">
              {index + 1} / {files.length}
            </span>
            <IconButton icon="back" class="next" label={t.nextPicture} onClick={() => move(1)} />
          </>
        )}
        <IconButton icon="minus" label={t.zoomOut} onClick={() => setZoom(zoom / 2)} />
        <IconButton icon="plus" label={t.zoomIn} onClick={() => setZoom(zoom * 2)} />
        <IconButton
          icon="download"
          label={t.download}
          onClick={() => toastOnError(download(file))}
        />
      </div>
    </Dialog>
  );
}

interface ViewportProps {
  file: AttachmentPayload;
  zoom: number;
  onZoom(zoom: number): void;
  onSwipe(step: number): void;
}

function Viewport({ file, zoom, onZoom, onSwipe }: ViewportProps) {
  const ref = useRef<HTMLElement>(null);
  const pressedX = useRef(0);
  const thumbnail = useImage(file, readThumbnail);
  const fullSize = useImage(file, readImage);
  // Zooming keeps the centre of the view in place.
  useLayoutEffect(() => {
    const box = ref.current;
    if (!box) return;
    const x = (box.scrollLeft + box.clientWidth / 2) / box.scrollWidth;
    const y = (box.scrollTop + box.clientHeight / 2) / box.scrollHeight;
    box.style.setProperty("--zoom", String(zoom));
    box.scrollTo(
      x * box.scrollWidth - box.clientWidth / 2,
      y * box.scrollHeight - box.clientHeight / 2,
    );
  }, [zoom]);
  return (
    <section
      ref={ref}
      class="viewport"
      dir="ltr"
      aria-label={file.name}
      // biome-ignore lint/a11y/noNoninteractiveTabindex: the arrow keys scroll a zoomed picture.
      tabIndex={0}
      data-zoomed={zoom > 1}
      onDblClick={() => onZoom(zoom > 1 ? 1 : 2)}
      onPointerDown={({ x }) => {
        pressedX.current = x;
      }}
      onPointerMove={({ buttons, movementX, movementY }) =>
        buttons && ref.current?.scrollBy(-movementX, -movementY)
      }
      onPointerUp={({ x }) =>
        Math.abs(pressedX.current - x) > SWIPE_PX && onSwipe(Math.sign(pressedX.current - x))
      }
    >
      <img src={fullSize.url ?? thumbnail.url} alt={file.name} draggable={false} />
    </section>
  );
}
