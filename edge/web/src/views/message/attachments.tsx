// The attachments of a message. An image's size is reserved before it loads, so the list never
// jumps.

import type { AttachmentPayload } from "@hearth/client";
import { useEffect, useState } from "preact/hooks";
import { online } from "../../connection/session.ts";
import { download, readImage, readThumbnail } from "../../model/media.ts";
import { toastOnError } from "../../model/notices.ts";
import { fileSize } from "../../text/files.ts";
import { t } from "../../text/language.ts";
import { Dialog, show } from "../controls/dialog.tsx";
import { Icon } from "../controls/icon.tsx";

const PICTURE_MAX_PX = 300;
const PICTURE_MIN_PX = 72;

export function Attachments({ files }: { files: AttachmentPayload[] }) {
  return (
    <div class="attachments">
      {files.map((file) =>
        file.width ? (
          <Picture key={file.media_id} {...file} />
        ) : (
          <Download key={file.media_id} {...file} />
        ),
      )}
    </div>
  );
}

function Picture(file: AttachmentPayload) {
  const { name, width = 1, height = 1 } = file;
  const { url, failed, retry } = useImage(file.media_id, readThumbnail);
  const scale = Math.min(1, PICTURE_MAX_PX / Math.max(width, height));
  const [displayWidth, displayHeight] = [width, height].map((px) =>
    Math.max(PICTURE_MIN_PX, px * scale),
  );
  return (
    <button
      type="button"
      class="picture"
      aria-label={failed ? `${t.retry}: ${name}` : name}
      style={{ inlineSize: `${displayWidth}px`, aspectRatio: `${displayWidth} / ${displayHeight}` }}
      onClick={failed ? retry : () => show(<Viewer {...file} />)}
    >
      {failed ? t.retry : url && <img src={url} alt="" />}
    </button>
  );
}

function Viewer(file: AttachmentPayload) {
  const { name = "", width, height } = file;
  const thumbnail = useImage(file.media_id, readThumbnail);
  const fullSize = useImage(file.media_id, readImage);
  return (
    <Dialog title={name} wide>
      <img
        class="whole"
        src={fullSize.url ?? thumbnail.url}
        alt={name}
        width={width}
        height={height}
      />
      <Download {...file} />
    </Dialog>
  );
}

function Download({ media_id, name, bytes = 0 }: AttachmentPayload) {
  return (
    <button type="button" class="file" onClick={() => toastOnError(download(media_id))}>
      <Icon name="download" label={t.download} />
      <span class="lines">
        <bdi class="clip">{name}</bdi>
        <span class="hint">{fileSize(bytes)}</span>
      </span>
    </button>
  );
}

/** Loads an image. A failed load is retried when the page is back online. */
function useImage(id: string, read: typeof readThumbnail) {
  const [{ url, failed }, setState] = useState<{ url?: string; failed?: boolean }>({});
  const [retries, setRetries] = useState(0);
  useEffect(() => {
    if (url) return;
    const controller = new AbortController();
    setState({});
    read(id, controller.signal).then(
      (blob) => controller.signal.aborted || setState({ url: URL.createObjectURL(blob) }),
      () => controller.signal.aborted || setState({ failed: true }),
    );
    return () => controller.abort();
  }, [retries, online.value]);
  useEffect(() => () => URL.revokeObjectURL(url ?? ""), [url]);
  return { url, failed, retry: () => setRetries(retries + 1) };
}
