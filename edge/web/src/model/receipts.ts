// The read and delivery cursors of a conversation's other members. A cursor decreases only after
// the loss of a region.

import type { ReceiptKind, ReceiptPayload } from "@hearth/client";
import { signal } from "@preact/signals";
import { http, me } from "../connection/session.ts";
import type { Recipients } from "./recipients.ts";
import { inBackground } from "./schedule.ts";

export class Receipts {
  private readonly cursors = {
    read: signal(new Map<string, number>()),
    delivered: signal(new Map<string, number>()),
  };

  constructor(
    private readonly id: string,
    private readonly recipients?: Recipients,
  ) {}

  /** Returns the members who have read, or received, the message. */
  reached(kind: ReceiptKind, seq: number): string[] {
    const excluded = new Set(this.recipients?.excludedFrom(seq).map(({ user }) => user));
    return [...this.cursors[kind].value]
      .filter(([user, cursor]) => cursor >= seq && !excluded.has(user))
      .map(([user]) => user);
  }

  /** A device reports what it cannot decrypt before its receipt, so that is read first. */
  apply(receipt: ReceiptPayload): void {
    if (!this.recipients || receipt.user_id === me) this.advance(receipt);
    else inBackground(this.recipients.readUnreadable().then(() => this.advance(receipt)));
  }

  private advance({ user_id, kind, seq }: ReceiptPayload): void {
    const cursors = this.cursors[kind];
    if (user_id === me || seq <= (cursors.value.get(user_id) ?? 0)) return;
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
    const { members } = await http.get("/v1/conversations/{id}/receipts", {
      path: { id: this.id },
    });
    await this.recipients?.readUnreadable({ catchUp: true });
    for (const { user_id, read_seq = 0, delivered_seq } of members) {
      this.advance({ user_id, kind: "read", seq: read_seq });
      this.advance({ user_id, kind: "delivered", seq: delivered_seq });
    }
  }
}
