/**
 * Batches receipts for the edge: only the highest per conversation is sent, once per second. No
 * I/O.
 *
 * Receipts are not acknowledged, so the next session resends the recent ones.
 */

import type { ReceiptKind } from "../types.gen.ts";
import type { ClientFrame } from "./frames.ts";

const INTERVAL_MS = 1_000;
/** Keeps the client below the edge's frame rate limit when the user marks everything as read. */
const BATCH_MAX = 25;
/**
 * A receipt is assumed to be durable if its session still received data this long after sending it.
 */
const DURABLE_AFTER_MS = 30_000;

interface Receipt {
  conversation: string;
  kind: ReceiptKind;
  seq: number;
  sentAt?: number;
}

export class Receipts {
  /** At most two entries per conversation of the user. */
  readonly #receipts = new Map<string, Receipt>();
  readonly #unsent = new Set<Receipt>();
  #notBefore = 0;

  add(conversation: string, kind: ReceiptKind, seq: number): void {
    const receipt = this.#receipts.get(kind + conversation) ?? { conversation, kind, seq: 0 };
    const readSeq = this.#receipts.get(`read${conversation}`)?.seq ?? 0;
    // A read receipt is sent even if it does not advance, because it clears `marked_unread`.
    if (seq <= (kind === "read" ? 0 : Math.max(receipt.seq, readSeq))) return;
    receipt.seq = Math.max(receipt.seq, seq);
    this.#receipts.set(kind + conversation, receipt);
    this.#unsent.add(receipt);
  }

  /**
   * Handles the loss of the messages after `seq`. The messages that reuse their numbers need new
   * receipts.
   */
  rewind(conversation: string, seq: number): void {
    for (const receipt of this.#receipts.values()) {
      if (receipt.conversation === conversation) receipt.seq = Math.min(receipt.seq, seq);
    }
  }

  clear(): void {
    this.#receipts.clear();
    this.#unsent.clear();
  }

  /** Drops an earlier read receipt, which would clear `marked_unread` if it were sent now. */
  onMarkedUnread(conversation: string): void {
    const receipt = this.#receipts.get(`read${conversation}`);
    if (receipt) this.#unsent.delete(receipt);
    this.#receipts.delete(`read${conversation}`);
  }

  onDisconnect(lastReceivedAt: number): void {
    for (const receipt of this.#receipts.values()) {
      if ((receipt.sentAt ?? Infinity) + DURABLE_AFTER_MS > lastReceivedAt)
        this.#unsent.add(receipt);
    }
  }

  /** Like `due`, but does not wait for the interval. */
  flush(now: number): ClientFrame[] {
    this.#notBefore = now;
    return this.due(now);
  }

  due(now: number): ClientFrame[] {
    if (now < this.nextDeadline()) return [];
    this.#notBefore = now + INTERVAL_MS;
    return [...this.#unsent].slice(0, BATCH_MAX).map((receipt) => {
      const { conversation, kind, seq } = receipt;
      this.#unsent.delete(receipt);
      receipt.sentAt = now;
      return { type: "receipt.send", conversation_id: conversation, payload: { kind, seq } };
    });
  }

  nextDeadline(): number {
    return this.#unsent.size > 0 ? this.#notBefore : Infinity;
  }
}
