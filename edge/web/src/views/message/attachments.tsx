// The attachments of a message. An image's size is reserved before it loads, so the list never
// jumps.

import type { AttachmentPayload } from "@hearth/client";
import type { CSSProperties } from "preact";
import { useEffect, useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { online } from "../../connection/session.ts";
import { reducedMotion } from "../../model/appearance.ts";
import { download, kindOf, readImage, readThumbnail } from "../../model/media.ts";
import { toastOnError } from "../../model/notices.ts";
import { type Origin, playback, playerSlot } from "../../model/playback.ts";
import { duration, fileSize } from "../../text/files.ts";
import { t } from "../../text/language.ts";
import { show } from "../controls/dialog.tsx";
import { Icon, IconButton } from "../controls/icon.tsx";
import { onDemand } from "../controls/on-demand.tsx";

const PICTURE_MAX_PX = 300;
const PICTURE_MIN_PX = 72;
/** A larger animation is downloaded only when the user starts it. */
const AUTOPLAY_BYTES_MAX = 10_000_000;

const Viewer = onDemand(async () => (await import("../media/viewer.tsx")).Viewer);

const isPicture = (file: AttachmentPayload) => kindOf(file) === "picture";

interface Props {
  files: AttachmentPayload[];
  origin?: Origin;
  /** Returns the files that the viewer steps through. The default is `files`. */
  gallery?(): AttachmentPayload[];
}

export function Attachments({ files, origin, gallery = () => files }: Props) {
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
        if (kindOf(file) === "other") return <Download key={file.media_id} {...file} />;
        return !isPicture(file) && <Playable key={file.media_id} file={file} origin={origin} />;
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
  const { name, bytes = 0 } = props.file;
  const { url, canMove, failed, retry } = useImage(props.file, readThumbnail);
  const [wanted, setWanted] = useState<boolean>();
  const moves = canMove && (wanted ?? (!reducedMotion.value && bytes <= AUTOPLAY_BYTES_MAX));
  const image = moves ? <Animation file={props.file} still={url} /> : <img src={url} alt="" />;
  return (
    <div class="picture" style={props.style}>
      <button
        type="button"
        aria-label={failed ? `${t.retry}: ${name}` : name}
        onClick={failed ? retry : props.onOpen}
      >
        {failed ? t.retry : url && image}
      </button>
      {canMove && (
        <IconButton
          icon={moves ? "pause" : "play"}
          label={`${moves ? t.pause : t.play}: ${name}`}
          onClick={() => setWanted(!moves)}
        />
      )}
    </div>
  );
}

function Animation({ file, still }: { file: AttachmentPayload; still?: string }) {
  return <img src={useImage(file, readImage).url ?? still} alt="" />;
}

function Playable({ file, origin }: { file: AttachmentPayload; origin?: Origin }) {
  const id = useId();
  const key = JSON.stringify([origin ?? id, file.media_id]);
  const { name, duration_ms, width = 16, height = 9 } = file;
  const kind = kindOf(file);
  const aspectRatio = kind === "video" ? Math.min(2, Math.max(1, width / height)) : undefined;
  const length = duration_ms ? duration(duration_ms) : "";
  const play = () => {
    playback.value = { key, file, origin };
  };
  return (
    <div class="playable">
      <div class="playback" data-kind={kind} style={{ aspectRatio }}>
        {playback.value?.key === key ? (
          <PlayerSlot />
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

function PlayerSlot() {
  const ref = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    const slot = ref.current ?? undefined;
    playerSlot.value = slot;
    return () => {
      if (playerSlot.peek() === slot) playerSlot.value = undefined;
    };
  }, []);
  return <div ref={ref} />;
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
  const [state, setState] = useState<{ url?: string; canMove?: boolean; failed?: boolean }>({});
  const { url } = state;
  const [retries, setRetries] = useState(0);
  useEffect(() => {
    if (url) return;
    const controller = new AbortController();
    setState({});
    read(file, controller.signal).then(
      ({ blob, canMove }) =>
        controller.signal.aborted || setState({ url: URL.createObjectURL(blob), canMove }),
      () => controller.signal.aborted || setState({ failed: true }),
    );
    return () => controller.abort();
  }, [retries, online.value]);
  useEffect(() => () => URL.revokeObjectURL(url ?? ""), [url]);
  return { ...state, retry: () => setRetries(retries + 1) };
}
