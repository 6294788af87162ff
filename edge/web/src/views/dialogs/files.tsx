// The files of a conversation, newest first. They are read from the search index, so a long
// conversation needs no scan of its history.

import type { AttachmentPayload, SearchHit } from "@hearth/client";
import { useState } from "preact/hooks";
import { download, kindOf, readThumbnail } from "../../model/media.ts";
import { toastOnError } from "../../model/notices.ts";
import { nameOf } from "../../model/people.ts";
import { fileSize } from "../../text/files.ts";
import { t } from "../../text/language.ts";
import { formatShort } from "../../text/time.ts";
import { Dialog } from "../controls/dialog.tsx";
import { IconButton } from "../controls/icon.tsx";
import { useImage } from "../message/attachments.tsx";
import { jumpTo, useHits } from "./search-hits.tsx";
import "./file-lists.css";

const KINDS = ["file", "image", "video", "audio"] as const;

export function Files({ id }: { id: string }) {
  const [has, setHas] = useState<(typeof KINDS)[number]>("file");
  const [text, setText] = useState("");
  const { results, error, more } = useHits({
    conversation_id: id,
    has,
    q: text.trim() || undefined,
  });
  const rows = results?.hits.flatMap((hit) =>
    (hit.attachments ?? [])
      .filter((file) => has === "file" || file.content_type?.startsWith(has))
      .map((file) => <Row key={`${hit.seq} ${file.media_id}`} hit={hit} file={file} />),
  );
  const count = rows && (rows.length > 0 ? t.files(rows.length) : t.nothingHere);
  return (
    <Dialog title={t.sharedFiles} wide>
      <input
        type="search"
        dir={text ? "auto" : undefined}
        aria-label={t.searchFiles}
        placeholder={t.searchFiles}
        value={text}
        onInput={({ currentTarget }) => setText(currentTarget.value)}
      />
      <div class="segments">
        {KINDS.map((kind) => (
          <button key={kind} type="button" aria-pressed={kind === has} onClick={() => setHas(kind)}>
            {t.fileKinds[kind]}
          </button>
        ))}
      </div>
      <p class={error ? "error" : "hint"} aria-live="polite">
        {error ?? (results?.next ? "" : count) ?? t.loading}
        {results?.complete === false && ` · ${t.searchIncomplete}`}
      </p>
      <ul class="file-list">{rows}</ul>
      {more}
    </Dialog>
  );
}

function Row({ hit, file }: { hit: SearchHit; file: AttachmentPayload }) {
  const { name = "", bytes = 0 } = file;
  return (
    <li>
      <button type="button" class="item" onClick={() => jumpTo(hit)}>
        <span class="picture" aria-hidden="true">
          {kindOf(file) === "picture" ? <Thumbnail file={file} /> : /\.(\w{1,4})$/.exec(name)?.[1]}
        </span>
        <span class="lines">
          <bdi class="clip">{name}</bdi>
          <span class="hint clip">
            <bdi>{nameOf(hit.sender)}</bdi> · {formatShort(hit.ts_ms)} · {fileSize(bytes)}
          </span>
        </span>
      </button>
      <IconButton
        icon="download"
        label={`${t.download}: ${name}`}
        onClick={() => toastOnError(download(file))}
      />
    </li>
  );
}

function Thumbnail({ file }: { file: AttachmentPayload }) {
  const { url } = useImage(file, readThumbnail);
  return url ? <img src={url} alt="" /> : null;
}
