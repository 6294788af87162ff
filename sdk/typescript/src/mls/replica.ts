/**
 * This device's copy of one encrypted conversation. It applies the conversation's changes in `ver`
 * order, and must be used under the conversation's lock.
 *
 * The MLS group, the position in the log and the decrypted messages are saved in one write. After
 * a crash, the changes since that write are applied again to the keys of that write.
 */

import type { ServerFrame, ServerPayloads } from "../index.ts";
import type { EncryptedAttachment, Plaintext } from "./content.ts";
import { type Context, hasCode } from "./context.ts";
import { acceptWelcome } from "./device.ts";
import { Group, isSameDevice } from "./group.ts";
import { messageKey, type StoredMessage } from "./messages.ts";
import { applyDeletion, applyMessage } from "./receiver.ts";
import { Transaction } from "./store.ts";
import { fingerprintOf, observe } from "./trust.ts";

const PAGE = 200;

/** Identifies a change even if a failover with data loss or a restore has reused its `ver`. */
export interface Position {
  ver: number;
  epoch: number;
}

/** A commit of this device whose outcome is not known yet. It is saved before it is sent. */
export interface PendingCommit {
  body: { client_msg_id: string; commit: string; welcome?: string; group_info: string };
  generation: number;
  mlsEpoch: number;
  group: string;
}

/** A message of this device. MLS cannot decrypt it, and a retry must repeat the ciphertext. */
export interface SentMessage {
  id: string;
  ciphertext: string;
  contentDigest: string;
  /** The message that it edits. */
  seq?: number;
  /** Moves to the stored messages when the log reaches it. */
  plaintext?: Plaintext;
}

export interface Saved {
  /** All changes up to this one are applied. Absent until the server was asked where to start. */
  ver?: number;
  last?: Position;
  generation: number;
  group?: string;
  /** The change that produced the group's current epoch. */
  anchor?: Position;
  pending?: PendingCommit;
  /** Whether the group's devices may differ from the conversation's members. */
  needsReview: boolean;
  /** Whether the user's other devices may be missing from the group. */
  addsOwnDevices?: boolean;
  /** The handshake that this device could not process, until it is reported. */
  broken?: { generation: number; mlsEpoch: number };
  joinRequestedAtMs?: number;
  leafUpdatedAtMs?: number;
  /** Whether stored messages may have been deleted without a `message.deleted`. */
  needsPruning?: boolean;
  /** Messages that were lost in a failover. They may be recovered under a new seq. */
  displaced: StoredMessage[];
  /** Archives of the user's history that were received but not imported yet. */
  archives: EncryptedAttachment[];
}

export function conversationKey(id: string): string {
  return `conversation/${id}`;
}

export class Replica {
  readonly id: string;
  readonly context: Context;
  readonly transaction: Transaction;
  readonly saved: Saved;
  /** Whether a Welcome has consumed a key package. */
  usedKeyPackage = false;
  #group: Group | undefined;
  #isGroupChanged = false;

  private constructor(context: Context, id: string, transaction: Transaction, saved: Saved) {
    this.id = id;
    this.context = context;
    this.transaction = transaction;
    this.saved = saved;
  }

  static async load(context: Context, id: string): Promise<Replica> {
    const transaction = new Transaction(context.store);
    const saved = await transaction.get<Saved>(conversationKey(id));
    const initial = { generation: 0, needsReview: true, displaced: [], archives: [] };
    return new Replica(context, id, transaction, saved ?? initial);
  }

  /** Absent while this device is not in the group. */
  get group(): Group | undefined {
    if (!this.#isGroupChanged && this.saved.group) this.#group ??= Group.restore(this.saved.group);
    return this.#group;
  }

  set group(next: Group | undefined) {
    this.#group = next;
    this.#isGroupChanged = true;
  }

  /** The parameters that all requests about this conversation share. */
  get request(): { path: { id: string }; query: { device_id: string }; signal: AbortSignal } {
    const { identity, signal } = this.context;
    return { path: { id: this.id }, query: { device_id: identity.device }, signal };
  }

  async save(): Promise<void> {
    if (this.#isGroupChanged) this.saved.group = this.#group?.save();
    this.#isGroupChanged = false;
    this.transaction.set(conversationKey(this.id), this.saved);
    await this.transaction.commit();
  }

  sent(): Promise<SentMessage[]> {
    return this.transaction.get<SentMessage[]>(`sent/${this.id}`).then((all) => all ?? []);
  }

  setSent(all: SentMessage[]): void {
    this.transaction.set(`sent/${this.id}`, all);
  }

  /** Applies a change from a session, which may repeat or skip changes. */
  async accept(frame: ServerFrame, { ver, epoch }: Position): Promise<void> {
    const { last, ver: applied = -Infinity } = this.saved;
    if (ver === applied + 1 && epoch === last?.epoch) {
      await this.#apply(frame);
      await this.save();
    } else await this.reach({ ver, epoch });
  }

  /** Catches up, unless this change is already applied. */
  async reach({ ver, epoch }: Position): Promise<void> {
    const { last, ver: applied = -1 } = this.saved;
    if (ver > applied || epoch > (last?.epoch ?? Infinity)) await this.catchUp(ver);
  }

  /** Catches up with the conversation's home, which may be ahead of the replica that serves reads. */
  async catchUpWithHome(): Promise<void> {
    const { ver } = await this.#changes(Number.MAX_SAFE_INTEGER, 1);
    if (ver !== this.saved.ver) await this.catchUp(ver);
  }

  /** Applies all changes that the server has, and at least those up to `headVer`. */
  async catchUp(headVer = 0): Promise<void> {
    for (let hasMore = true; hasMore; ) {
      const after = this.saved.ver ?? (await this.#start());
      const page = await this.#changes(after, PAGE, headVer);
      const first = page.frames[0]?.payload as Position | undefined;
      const { last } = this.saved;
      const mayHaveForked = first ? first.epoch !== last?.epoch : headVer > 0 && headVer <= after;
      if (page.ver < after || (last && mayHaveForked && !(await this.#exists(last)))) {
        await this.#rewind();
        continue;
      }
      for (const frame of page.frames) await this.#apply(frame);
      this.saved.ver = page.ver;
      await this.save();
      hasMore = page.has_more;
    }
  }

  /** Chooses the first position. Changes before this device's Welcome are of no use to it. */
  async #start(): Promise<number> {
    const view = await this.context.http.get("/v1/conversations/{id}/mls", this.request);
    this.saved.generation = view.generation;
    this.saved.ver = (view.welcome_ver ?? view.ver) - 1;
    return this.saved.ver;
  }

  /** Handles the loss of changes that were already applied. */
  async #rewind(): Promise<void> {
    const { saved } = this;
    // MLS cannot go back to an earlier epoch, so without its last commit the device joins again.
    const anchor = saved.anchor && (await this.#exists(saved.anchor)) ? saved.anchor : undefined;
    if (!anchor) this.leave();
    Object.assign(saved, { ver: anchor?.ver, last: anchor, needsReview: true, needsPruning: true });
  }

  async #exists({ ver, epoch }: Position): Promise<boolean> {
    const found = (await this.#changes(ver - 1, 1)).frames[0]?.payload as Position | undefined;
    return found?.ver === ver && found.epoch === epoch;
  }

  async #changes(after_ver: number, limit: number, at_least_ver?: number) {
    const query = { after_ver, limit, at_least_ver };
    const route = "/v1/conversations/{id}/changes";
    const page = await this.context.http.get(route, { ...this.request, query });
    return { ...page, frames: page.changes as ServerFrame[] };
  }

  async #apply(frame: ServerFrame): Promise<void> {
    const { saved } = this;
    const { ver, epoch } = frame.payload as Position;
    if (frame.type === "message.new" || frame.type === "message.edited") {
      await applyMessage(this, frame.payload, frame.type === "message.edited");
    } else if (frame.type === "message.deleted") {
      await applyDeletion(this, frame.payload);
    } else if (frame.type === "mls.commit") {
      await this.#applyCommit(frame.payload);
    } else if (frame.type === "mls.welcome") {
      await this.#applyWelcome(frame.payload);
    } else if (frame.type === "mls.reset") {
      this.leave();
      Object.assign(saved, { pending: undefined, broken: undefined, joinRequestedAtMs: undefined });
      saved.generation = frame.payload.generation;
    } else if (frame.type === "conversation.updated") {
      const { added, removed, first_seq, rewritten } = frame.payload;
      if (added || removed) saved.needsReview = true;
      if (first_seq || rewritten) saved.needsPruning = true;
    } else if (frame.type === "mls.proposal" || frame.type === "conversation.joined") {
      saved.needsReview = true;
    }
    saved.ver = ver;
    saved.last = { ver, epoch };
  }

  async #applyCommit(event: ServerPayloads["mls.commit"]): Promise<void> {
    const { saved, group } = this;
    const { pending } = saved;
    const { generation, mls_epoch: mlsEpoch } = event;
    if (pending && pending.body.client_msg_id === event.client_msg_id) {
      saved.pending = undefined;
      // A commit that only adds devices does not replace the committer's leaf key.
      if (!pending.body.welcome) saved.leafUpdatedAtMs = Date.now();
      return this.#enter(Group.restore(pending.group), event);
    }
    if (pending?.generation === generation && pending.mlsEpoch <= mlsEpoch)
      saved.pending = undefined;
    if (!group || generation !== saved.generation || mlsEpoch > group.epoch + 1)
      return this.leave();
    if (mlsEpoch <= group.epoch) return;
    const commit = event.commit ?? (await this.#handshake(event.ver))?.commit;
    if (!commit) return this.leave();
    const next = await group.process(commit).catch(() => {
      saved.broken = { generation, mlsEpoch };
    });
    return next ? this.#enter(next, event) : this.leave();
  }

  async #applyWelcome(event: ServerPayloads["mls.welcome"]): Promise<void> {
    const { identity } = this.context;
    const isNamed = event.devices.some(({ user_id: user, device_id: device }) =>
      isSameDevice({ user, device }, identity),
    );
    if (!isNamed || this.group) return;
    const welcome = event.welcome ?? (await this.#handshake(event.ver))?.welcome;
    const join = welcome && (await acceptWelcome(this.transaction, identity, welcome));
    if (!join) return;
    this.usedKeyPackage = true;
    const next = await join().catch(() => {
      this.saved.broken = { generation: event.generation, mlsEpoch: event.mls_epoch };
    });
    if (next) await this.#enter(next, event);
  }

  /** Fetches a handshake that was too large for its event. An erasure may have removed it. */
  #handshake(ver: number) {
    const { http, signal } = this.context;
    const path = { id: this.id, ver };
    return http
      .get("/v1/conversations/{id}/mls/commits/{ver}", { path, signal })
      .catch((error) => (hasCode(error, "not_found") ? undefined : Promise.reject(error)));
  }

  async #enter(next: Group, event: Position & { generation: number }): Promise<void> {
    const { saved, group } = this;
    const before = new Set(group?.leaves.map((leaf) => leaf.user + fingerprintOf(leaf)));
    const added = next.leaves.filter((leaf) => !before.has(leaf.user + fingerprintOf(leaf)));
    await observe(this.context.store, added);
    if (!group) saved.leafUpdatedAtMs = Date.now();
    this.group = next;
    Object.assign(saved, { broken: undefined, joinRequestedAtMs: undefined });
    saved.generation = event.generation;
    saved.anchor = { ver: event.ver, epoch: event.epoch };
  }

  /** Deletes everything about this conversation, if the server confirms that the user has left. */
  async eraseIfLeft(): Promise<void> {
    const { id, transaction, context } = this;
    try {
      await context.http.get("/v1/groups/{id}", { path: { id }, signal: context.signal });
      return;
    } catch (error) {
      if (!hasCode(error, "not_a_member", "not_found")) throw error;
    }
    for (const [seq] of await transaction.list(messageKey(id, "")))
      transaction.set(messageKey(id, Number(seq)), undefined);
    for (const key of [conversationKey(id), `sent/${id}`]) transaction.set(key, undefined);
    await transaction.commit();
  }

  /** Discards the group's keys. The device joins again if its user is still a member. */
  leave(): void {
    this.group = undefined;
    this.saved.anchor = undefined;
    this.saved.needsReview = true;
  }
}
