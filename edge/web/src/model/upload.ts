// A file that the user attaches. The upload starts immediately, while the user is still typing.

import { type AttachmentPayload, FileUpload } from "@hearth/client";
import { signal } from "@preact/signals";
import { http } from "../connection/session.ts";

export class Upload {
  readonly sentBytes = signal(0);
  readonly error = signal<unknown>(undefined);
  /** Set once the server has accepted the file. */
  readonly attachment = signal<AttachmentPayload | undefined>(undefined);
  private readonly transfer: FileUpload;
  private readonly controller = new AbortController();

  constructor(
    readonly file: File,
    private readonly onReady: () => void,
  ) {
    this.transfer = new FileUpload(http, file, { proxy: true });
    void this.run();
  }

  async run(): Promise<void> {
    this.error.value = undefined;
    const onProgress = (bytes: number) => {
      this.sentBytes.value = bytes;
    };
    try {
      const media = await this.transfer.run({ onProgress, signal: this.controller.signal });
      // The server reads only the id. The other fields render the message while it is in the
      // outbox.
      const { media_id, name, content_type, bytes, width, height, duration_ms } = media;
      this.attachment.value = { media_id, name, content_type, bytes, width, height, duration_ms };
      this.onReady();
    } catch (error) {
      this.error.value = error;
    }
  }

  cancel(): void {
    this.controller.abort();
  }
}
