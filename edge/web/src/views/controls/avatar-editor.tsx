// Buttons that upload or remove the picture of a user or a group.

import { FileUpload } from "@hearth/client";
import { useRef, useState } from "preact/hooks";
import { http } from "../../connection/session.ts";
import { errorText } from "../../model/notices.ts";
import { t } from "../../text/language.ts";

const SIZE_PX = 256;

interface Props {
  current?: string | null;
  /** An empty id removes the picture. */
  save(change: { avatar_media_id: string }): Promise<unknown>;
}

export function AvatarEditor({ current, save }: Props) {
  const input = useRef<HTMLInputElement>(null);
  const [{ busy, error }, setState] = useState<{ busy?: boolean; error?: string }>({});
  const change = async (file?: File) => {
    if (busy) return;
    setState({ busy: true });
    try {
      const media = file && (await new FileUpload(http, await crop(file), { proxy: true }).run());
      await save({ avatar_media_id: media?.media_id ?? "" });
      setState({});
    } catch (error) {
      setState({ error: errorText(error, t.uploadErrors) });
    }
  };
  return (
    <div class="chips">
      <input
        ref={input}
        type="file"
        accept="image/*"
        hidden
        onChange={({ currentTarget }) => {
          if (currentTarget.files?.[0]) void change(currentTarget.files[0]);
          currentTarget.value = "";
        }}
      />
      <button type="button" class="chip" aria-busy={busy} onClick={() => input.current?.click()}>
        {t.changePicture}
      </button>
      {current && (
        <button type="button" class="chip" onClick={() => change()}>
          {t.removePicture}
        </button>
      )}
      {error && (
        <p class="error" role="alert">
          {error}
        </p>
      )}
    </div>
  );
}

/** Returns the central square. The rest of the photo, its name and its metadata stay private. */
async function crop(file: File): Promise<File> {
  const image = await createImageBitmap(file).catch(() => Promise.reject(new Error(t.notAPicture)));
  const canvas = new OffscreenCanvas(SIZE_PX, SIZE_PX);
  const context = canvas.getContext("2d") as OffscreenCanvasRenderingContext2D;
  const side = Math.min(image.width, image.height);
  const [left, top] = [(image.width - side) / 2, (image.height - side) / 2];
  context.imageSmoothingQuality = "high";
  context.drawImage(image, left, top, side, side, 0, 0, SIZE_PX, SIZE_PX);
  image.close();
  return new File([await canvas.convertToBlob()], "avatar.png", { type: "image/png" });
}
