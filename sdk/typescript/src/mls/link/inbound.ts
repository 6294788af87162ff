/** Decrypts each conversation's frames in order. Those that arrive meanwhile form the next batch. */

import { isEncrypted, type ServerFrame } from "../../index.ts";
import type { Ends } from "../link.ts";
import { present } from "../messages.ts";

/** If more frames wait for decryption, the session ends and the next one requests them again. */
const WAITING_MAX = 4_096;
/** A batch shares one write to the key store, and blocks the thread while it is decrypted. */
const BATCH_MAX = 64;

export class Inbound {
  readonly #ends: Ends;
  /** The last step of each conversation. `sync.done` waits under the empty id. */
  readonly #tails = new Map<string, Promise<void>>();
  /** The batches that can still grow. */
  readonly #open = new Map<string, ServerFrame[]>();
  #waiting = 0;

  constructor(ends: Ends) {
    this.#ends = ends;
  }

  accept(frame: ServerFrame | undefined): void {
    const id = frame?.conversation_id ?? "";
    if (frame?.type === "sync.done" && this.#tails.size > 0) {
      this.#open.clear();
      const earlier = Promise.all(this.#tails.values());
      this.#enqueue("", [frame], () => earlier.then(() => [frame]));
    } else if (frame && isEncrypted(id)) {
      // Drafts are never encrypted, so this one is forged.
      if (frame.type === "typing") delete frame.payload.draft;
      this.#addToBatch(id, frame);
    } else {
      this.#emit(frame);
      return;
    }
    if (++this.#waiting > WAITING_MAX) this.#fail("too many frames are waiting for decryption");
    // Shows the session that the edge is alive.
    this.#emit(undefined);
  }

  #addToBatch(id: string, frame: ServerFrame): void {
    const open = this.#open.get(id);
    if (open && open.length < BATCH_MAX) {
      open.push(frame);
      return;
    }
    const batch = [frame];
    this.#open.set(id, batch);
    this.#enqueue(id, batch, async () => {
      const cipher = await this.#ends.cipher().catch(() => undefined);
      if (this.#open.get(id) === batch) this.#open.delete(id);
      return cipher ? cipher.receive(id, batch) : present(batch);
    });
  }

  #enqueue(id: string, batch: ServerFrame[], work: () => Promise<ServerFrame[]>): void {
    const tail = Promise.resolve(this.#tails.get(id)).then(async () => {
      try {
        if (!this.#ends.isClosed) for (const frame of await work()) this.#emit(frame);
      } catch (error) {
        this.#fail(`decryption failed: ${error}`);
      }
      this.#waiting -= batch.length;
      if (this.#tails.get(id) === tail) this.#tails.delete(id);
    });
    this.#tails.set(id, tail);
  }

  #emit(frame: ServerFrame | undefined): void {
    const { session } = this.#ends;
    if (frame?.type.startsWith("mls.")) {
      // To the session, a handshake is a change without content that fills its `ver`.
      const { ver, epoch } = frame.payload as { ver: number; epoch: number };
      session.onFrame?.({ ...frame, type: "conversation.updated", payload: { ver, epoch } });
    } else session.onFrame?.(frame);
  }

  #fail(message: string): void {
    this.#ends.session.onClose?.({ code: "unreachable", message });
    this.#ends.session.close();
  }
}
