/**
 * Receipts on their way to the edge: the highest of each conversation, once a second. Pure.
 *
 * Nobody acknowledges a receipt, so the next session repeats the recent ones.
 */

import type { ReceiptKind } from "../types.gen.ts";
import type { ClientFrame } from "./frames.ts";

const INTERVAL_MS = 1_000;
/** Stays below the edge's rate of frames when the user marks everything as read. */
const BATCH_MAX = 25;
/** A receipt is durable when its session was heard from so much later. */
const KEPT_MS = 30_000;

interface Receipt {
  conversation: string;
  kind: ReceiptKind;
  seq: number;
  sentAt?: number;
}

export class Receipts {
  /** At most two for each conversation of the user. */
  readonly #receipts = new Map<string, Receipt>();
  readonly #unsent = new Set<Receipt>();
  #notBefore = 0;

  add(conversation: string, kind: ReceiptKind, seq: number): void {
    const receipt = this.#receipts.get(kind + conversation) ?? { conversation, kind, seq: 0 };
    const readSeq = this.#receipts.get(`read${conversation}`)?.seq ?? 0;
    if (seq <= Math.max(receipt.seq, readSeq)) return;
    receipt.seq = seq;
    this.#receipts.set(kind + conversation, receipt);
    this.#unsent.add(receipt);
  }

  /** The messages after `seq` are lost. Those that take their numbers need receipts of their own. */
  rewind(conversation: string, seq: number): void {
    for (const receipt of this.#receipts.values()) {
      if (receipt.conversation === conversation) receipt.seq = Math.min(receipt.seq, seq);
    }
  }

  disconnected(lastHeardAt: number): void {
    for (const receipt of this.#receipts.values()) {
      if ((receipt.sentAt ?? Infinity) + KEPT_MS > lastHeardAt) this.#unsent.add(receipt);
    }
  }

  due(now: number): ClientFrame[] {
    if (now < this.wakesAt()) return [];
    this.#notBefore = now + INTERVAL_MS;
    return [...this.#unsent].slice(0, BATCH_MAX).map((receipt) => {
      const { conversation, kind, seq } = receipt;
      this.#unsent.delete(receipt);
      receipt.sentAt = now;
      return { type: "receipt.send", conversation_id: conversation, payload: { kind, seq } };
    });
  }

  wakesAt(): number {
    return this.#unsent.size > 0 ? this.#notBefore : Infinity;
  }
}
