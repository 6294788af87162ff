/** Passes messages to their pipelines, and holds back receipts until the cipher allows them. */

import type { ClientFrame, ServerFrame } from "../../index.ts";
import { isTransient, toHearthError } from "../errors.ts";
import type { Cipher, Ends } from "../link.ts";
import { Pipeline } from "./pipeline.ts";

type Receipt = Extract<ClientFrame, { type: "receipt.send" }>;

export class Outbound {
  readonly #ends: Ends;
  /** One for each conversation to which this session has sent. */
  readonly #pipelines = new Map<string, Pipeline>();
  /** The latest unsent receipt of each conversation and kind. */
  readonly #receipts = new Map<string, Receipt>();

  constructor(ends: Ends) {
    this.#ends = ends;
  }

  send(id: string, frame: ClientFrame): void {
    if (frame.type === "message.send" || frame.type === "message.edit") {
      const pipeline = this.#pipelines.get(id) ?? new Pipeline(this.#ends, id);
      this.#pipelines.set(id, pipeline);
      pipeline.push(frame);
    } else if (frame.type === "receipt.send") void this.#acknowledge(id, frame);
    else this.#ends.transport.send(frame);
  }

  /** Returns whether the frame is the response to an encrypted message. */
  takeOutcome(frame: ServerFrame): boolean {
    if (frame.type !== "message.ack" && frame.type !== "error") return false;
    for (const pipeline of this.#pipelines.values()) if (pipeline.takeOutcome(frame)) return true;
    return false;
  }

  async #acknowledge(id: string, frame: Receipt): Promise<void> {
    const key = frame.payload.kind + id;
    const isRunning = this.#receipts.has(key);
    this.#receipts.set(key, frame);
    if (isRunning) return;
    let cipher: Cipher | undefined;
    for (let next: Receipt | undefined = frame; next; next = this.#receipts.get(key)) {
      if (this.#ends.isClosed) return;
      try {
        cipher = await this.#ends.cipher();
        const isAllowed = await cipher.mayAcknowledge(id, next.payload.seq);
        if (isAllowed && !this.#ends.isClosed) this.#ends.transport.send(next);
      } catch (error) {
        if (cipher && !this.#ends.isClosed && isTransient(toHearthError(error))) {
          await cipher.nextChance();
          continue;
        }
      }
      if (this.#receipts.get(key) === next) this.#receipts.delete(key);
    }
  }
}
