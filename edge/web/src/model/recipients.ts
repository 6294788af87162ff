// The readers of an encrypted conversation, according to this device's keys instead of the server.
// It also reloads the messages that this device could not show at first.

import type { GroupPayload, MessagePayload } from "@hearth/client";
import type { Member, Notice, UnreadableRanges } from "@hearth/client/mls";
import { signal } from "@preact/signals";
import { awaitsKeys, isEncryptedDirect, loadEncryption } from "./encryption.ts";
import { needsSetUp } from "./keys.ts";
import { coalesce, inBackground } from "./schedule.ts";

const RETRY_MIN_MS = 2_000;
const RETRY_MAX_MS = 120_000;

/** The messages that the conversation has loaded. */
interface History {
  messages(): MessagePayload[];
  reload(): void;
}

export class Recipients {
  /** Empty until this device has read the conversation's keys. */
  readonly members = signal<Member[]>([]);
  readonly readSoon = coalesce(50, () => inBackground(this.read()));
  private readonly unreadable = signal<UnreadableRanges[]>([]);
  private retryMs = RETRY_MIN_MS;
  private retryTimer?: number;

  constructor(
    private readonly id: string,
    private readonly history: History,
  ) {}

  onChanged(notice?: Notice): void {
    this.readSoon();
    // Without a notice, the user has made a decision, which may reveal messages.
    const mayReveal = !notice && this.history.messages().some(awaitsKeys);
    if (mayReveal || notice?.type === "status_changed") this.history.reload();
  }

  /** A receipt must not cover a message that the core can decrypt but the user has not seen. */
  mayMarkRead(seq: number): boolean {
    const isUnseen = (message: MessagePayload) =>
      message.seq === seq ? awaitsKeys(message) : message.seq < seq && isUnavailable(message);
    if (!this.history.messages().some(isUnseen)) return !needsSetUp();
    this.retryUnavailable();
    return false;
  }

  /** Reloads with exponential backoff while a failure of the core hides messages. */
  retryUnavailable(): void {
    if (!this.history.messages().some(isUnavailable)) return;
    this.retryTimer ??= window.setTimeout(() => {
      this.retryTimer = undefined;
      this.retryMs = Math.min(2 * this.retryMs, RETRY_MAX_MS);
      this.history.reload();
    }, this.retryMs);
  }

  /** Returns the members who cannot read a message, including those who joined after it. */
  excludedFrom(seq: number): UnreadableRanges[] {
    return this.unreadable.value.filter(({ ranges }) =>
      ranges.some(([from, to]) => from <= seq && seq <= to),
    );
  }

  /** Replaces the server's members, of whom only the roles are kept, and its kind. */
  correct(group: GroupPayload): GroupPayload {
    const listed = new Map(group.members.map((member) => [member.user_id, member]));
    const members = this.members.value
      .filter(({ isMember }) => isMember)
      .map(
        ({ user }) => listed.get(user) ?? { user_id: user, role: "member" as const, joined_seq: 1 },
      );
    const kind = isEncryptedDirect(this.id) ? "direct" : "group";
    const known = members.length > 0 && { members, member_count: members.length };
    return { ...group, ...known, kind, encryption: "mls" };
  }

  /** With `catchUp`, it first fetches the reports that no event has delivered yet. */
  async readUnreadable({ catchUp = false } = {}): Promise<void> {
    const encryption = await loadEncryption();
    if (catchUp) await encryption.catchUp(this.id);
    // An unapproved device can read no message, and those have no ticks.
    this.unreadable.value = (await encryption.unreadable(this.id)) ?? [];
  }

  async read(): Promise<void> {
    this.members.value = await (await loadEncryption()).members(this.id);
    await this.readUnreadable();
  }
}

function isUnavailable({ body_kind, deleted }: MessagePayload): boolean {
  return body_kind === "keys_unavailable" && !deleted;
}
