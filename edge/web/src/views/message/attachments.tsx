// The attachments of a message. An image's size is reserved before it loads, so the list never
// jumps.

import type { AttachmentPayload } from "@hearth/client";
import { signal } from "@preact/signals";
import type { CSSProperties } from "preact";
import { useEffect, useId, useState } from "preact/hooks";
import { online } from "../../connection/session.ts";
import { download, kindOf, readThumbnail } from "../../model/media.ts";
import { toastOnError } from "../../model/notices.ts";
import { duration, fileSize } from "../../text/files.ts";
import { t } from "../../text/language.ts";
import { show } from "../controls/dialog.tsx";
import { Icon } from "../controls/icon.tsx";
import { onDemand } from "../controls/on-demand.tsx";

const PICTURE_MAX_PX = 300;
const PICTURE_MIN_PX = 72;

const Player = onDemand(async () => (await import("../media/player.tsx")).Player);
const Viewer = onDemand(async () => (await import("../media/viewer.tsx")).Viewer);

/** Identifies the only open player. The others hold no download open. */
const playing = signal<string | undefined>(undefined);

const isPicture = (file: AttachmentPayload) => kindOf(file) === "picture";

interface Props {
  files: AttachmentPayload[];
  /** Returns the files that the viewer steps through. The default is `files`. */
  gallery?(): AttachmentPayload[];
}

export function Attachments({ files, gallery = () => files }: Props) {
  const pictures = files.filter(isPicture);
  const isAlbum = pictures.length > 1;
  const tiles = pictures.map((file) => (
    <Picture
      key={file.media_id}
      file={file}
      style={isAlbum ? undefined : sizeOf(file)}
      onOpen={() =>
        show(<Viewer pictures={() => gallery().filter(isPicture)} first={file.media_id} />)
      }
    />
  ));
  return (
    <div class="attachments">
      {isAlbum ? <div class="album">{tiles}</div> : tiles}
      {files.map((file) => {
        const View = kindOf(file) === "other" ? Download : Playable;
        return !isPicture(file) && <View key={file.media_id} {...file} />;
      })}
    </div>
  );
}

function sizeOf({ width = 1, height = 1 }: AttachmentPayload) {
  const scale = Math.min(1, PICTURE_MAX_PX / Math.max(width, height));
  const [inline, block] = [width, height].map((px) => Math.max(PICTURE_MIN_PX, px * scale));
  return { inlineSize: `${inline}px`, aspectRatio: `${inline} / ${block}` };
}

function Picture(props: { file: AttachmentPayload; style?: CSSProperties; onOpen(): void }) {
  const { name } = props.file;
  const { url, failed, retry } = useImage(props.file, readThumbnail);
  return (
    <button
      type="button"
      class="picture"
      aria-label={failed ? `${t.retry}: ${name}` : name}
      style={props.style}
      onClick={failed ? retry : props.onOpen}
    >
      {failed ? t.retry : url && <img src={url} alt="" />}
    </button>
  );
}

function Playable(file: AttachmentPayload) {
  const id = useId();
  const { name, duration_ms, width = 16, height = 9 } = file;
  const kind = kindOf(file);
  const aspectRatio = kind === "video" ? Math.min(2, Math.max(1, width / height)) : undefined;
  const length = duration_ms ? duration(duration_ms) : "";
  const play = () => {
    playing.value = id;
  };
  return (
    <div class="playable">
      <div class="playback" data-kind={kind} style={{ aspectRatio }}>
        {playing.value === id ? (
          <Player file={file} />
        ) : (
          <button type="button" aria-label={`${t.play}: ${name} ${length}`.trim()} onClick={play}>
            <Icon name="play" />
            {length || t.play}
          </button>
        )}
      </div>
      <Download {...file} />
    </div>
  );
}

function Download(file: AttachmentPayload) {
  const { name, bytes = 0 } = file;
  return (
    <button type="button" class="file" onClick={() => toastOnError(download(file))}>
      <Icon name="download" label={t.download} />
      <span class="lines">
        <bdi class="clip">{name}</bdi>
        <span class="hint">{fileSize(bytes)}</span>
      </span>
    </button>
  );
}

/** Loads an image. A failed load is retried when the page is back online. */
export function useImage(file: AttachmentPayload, read: typeof readThumbnail) {
  const [{ url, failed }, setState] = useState<{ url?: string; failed?: boolean }>({});
  const [retries, setRetries] = useState(0);
  useEffect(() => {
    if (url) return;
    const controller = new AbortController();
    setState({});
    read(file, controller.signal).then(
      (blob) => controller.signal.aborted || setState({ url: URL.createObjectURL(blob) }),
      () => controller.signal.aborted || setState({ failed: true }),
    );
    return () => controller.abort();
  }, [retries, online.value]);
  useEffect(() => () => URL.revokeObjectURL(url ?? ""), [url]);
  return { url, failed, retry: () => setRetries(retries + 1) };
}
