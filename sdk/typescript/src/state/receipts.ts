/**
 * The read and delivery cursors of a conversation's other members. A cursor decreases only after
 * the loss of a region.
 */

import { type Signal, signal } from "@preact/signals-core";
import type { EventOf, ReceiptKind, ReceiptPayload } from "../index.ts";
import type { Chat } from "./chat.ts";

/** Knows who can read the messages of an encrypted conversation, if the client does not check that. */
export interface Readers {
  excludedFrom(seq: number): { user: string }[];
  readUnreadable(options?: { catchUp: boolean }): Promise<void>;
}

export class Receipts {
  /** The last `seq` that each of the other members has read or received. */
  readonly cursors: Record<ReceiptKind, Signal<Map<string, number>>> = {
    read: signal(new Map()),
    delivered: signal(new Map()),
  };
  recipients?: Readers;
  private readonly unreadable = new Map<string, [from: number, to: number][]>();

  constructor(
    private readonly chat: Chat,
    private readonly id: string,
  ) {}

  /** Returns the members who have read, or received, the message. */
  reached(kind: ReceiptKind, seq: number): string[] {
    const excluded = new Set(this.recipients?.excludedFrom(seq).map(({ user }) => user));
    for (const [user, ranges] of this.unreadable)
      if (ranges.some(([from, to]) => from <= seq && seq <= to)) excluded.add(user);
    return [...this.cursors[kind].value]
      .filter(([user, cursor]) => cursor >= seq && !excluded.has(user))
      .map(([user]) => user);
  }

  /** A device reports what it cannot decrypt before its receipt, so that is read first. */
  apply(receipt: EventOf<"receipt">["payload"]): void {
    if (receipt.unreadable) this.unreadable.set(receipt.user_id, receipt.unreadable);
    if (!this.recipients || receipt.user_id === this.chat.user) this.advance(receipt);
    else this.chat.tasks.run(this.recipients.readUnreadable().then(() => this.advance(receipt)));
  }

  private advance({ user_id, kind, seq }: ReceiptPayload): void {
    const cursors = this.cursors[kind];
    if (user_id === this.chat.user || seq <= (cursors.value.get(user_id) ?? 0)) return;
    cursors.value = new Map(cursors.value).set(user_id, seq);
  }

  /**
   * Lowers the cursors after the messages following `seq` were lost. The messages that reuse their
   * numbers are unread.
   */
  rewind(seq: number): void {
    for (const cursors of Object.values(this.cursors))
      cursors.value = new Map(
        [...cursors.value].map(([user, cursor]) => [user, Math.min(cursor, seq)]),
      );
  }

  async refresh(): Promise<void> {
    const { members } = await this.chat.client.http.get("/v1/conversations/{id}/receipts", {
      path: { id: this.id },
    });
    await this.recipients?.readUnreadable({ catchUp: true });
    for (const { user_id, read_seq = 0, delivered_seq } of members) {
      this.advance({ user_id, kind: "read", seq: read_seq });
      this.advance({ user_id, kind: "delivered", seq: delivered_seq });
    }
  }
}
