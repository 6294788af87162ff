/**
 * What is not yet acknowledged, in order, per conversation. Pure: `now` is passed in.
 *
 * One entry of a conversation is on the wire at a time, so no retry can overtake. An entry is always
 * sent under the same id, so the home appends it once.
 */

import { type Failure, isDoubtful, isRetryable } from "../error.ts";
import type { AckPayload, ClientPayloads } from "../types.gen.ts";

type Acknowledged = "message.send" | "message.edit" | "message.delete" | "reaction.set";

/** A frame that the edge acknowledges. */
export type Operation = {
  [Type in Acknowledged]: { conversation: string; type: Type; payload: ClientPayloads[Type] };
}[Acknowledged];

/** An operation on its way. Every change makes a new object. */
export type OutboxEntry = Operation & {
  /** The `client_msg_id`. */
  id: string;
  /** Entries of a conversation are sent in the order of this number. */
  position: number;
  /** By this device's wall clock. */
  queuedAtMs: number;
  /** A `failed` entry stays until it is retried or discarded. It holds up no other. */
  status: "queued" | "sending" | "acked" | "failed" | "discarded";
  ack?: AckPayload;
  /** Why it failed, or why it waits. */
  error?: Failure;
};

/** How often a doubtful refusal is retried. */
const DOUBTS_MAX = 8;
/** The pause before a retry, when the edge names none. It doubles each time. */
const RETRY_MIN_MS = 50;
const RETRY_MAX_MS = 2_000;

/** Each method returns the entries that it changed. */
export class Outbox {
  readonly #entries = new Map<string, OutboxEntry>();
  readonly #retries = new Map<string, { refusals: number; notBefore: number }>();

  get entries(): OutboxEntry[] {
    return [...this.#entries.values()];
  }

  find(id: string): OutboxEntry | undefined {
    return this.#entries.get(id);
  }

  /** Puts the entry behind all others. */
  push(entry: OutboxEntry): OutboxEntry {
    this.#remove(entry);
    return this.#update(entry);
  }

  /** The entries to send now. They count as sent. */
  due(now: number): OutboxEntry[] {
    return this.#sendable()
      .filter((entry) => this.#notBefore(entry) <= now)
      .map((entry) => this.#update({ ...entry, status: "sending", error: undefined }));
  }

  /** When `due` has something, if nothing else happens. */
  wakesAt(): number {
    return Math.min(...this.#sendable().map((entry) => this.#notBefore(entry)));
  }

  acked(id: string, ack: AckPayload): OutboxEntry | undefined {
    const entry = this.find(id);
    return entry && this.#remove({ ...entry, status: "acked", ack, error: undefined });
  }

  refused(id: string, error: Failure, now: number): OutboxEntry | undefined {
    const entry = this.find(id);
    if (entry?.status !== "sending") return undefined;
    const refusals = this.#retries.get(id)?.refusals ?? 0;
    const mayPass = isRetryable(error) || (isDoubtful(error) && refusals < DOUBTS_MAX);
    const pauseMs = error.retryAfterMs ?? Math.min(RETRY_MIN_MS * 2 ** refusals, RETRY_MAX_MS);
    this.#retries.set(id, { refusals: refusals + 1, notBefore: now + pauseMs });
    return this.#update({ ...entry, status: mayPass ? "queued" : "failed", error });
  }

  /** An entry that is on the wire cannot be discarded. */
  discard(id: string): OutboxEntry | undefined {
    const entry = this.find(id);
    if (!entry || entry.status === "sending") return undefined;
    return this.#remove({ ...entry, status: "discarded" });
  }

  /** The connection is gone: the next one sends everything again, at once. */
  disconnected(): OutboxEntry[] {
    this.#retries.clear();
    const unanswered = this.entries.filter((entry) => entry.status === "sending");
    return unanswered.map((entry) => this.#update({ ...entry, status: "queued" }));
  }

  /** The first entry of each conversation, unless it is on the wire. */
  #sendable(): OutboxEntry[] {
    const firsts = new Map<string, OutboxEntry>();
    for (const entry of this.#entries.values()) {
      if (entry.status === "failed" || firsts.has(entry.conversation)) continue;
      firsts.set(entry.conversation, entry);
    }
    return [...firsts.values()].filter((entry) => entry.status === "queued");
  }

  #notBefore({ id }: OutboxEntry): number {
    return this.#retries.get(id)?.notBefore ?? 0;
  }

  #update(entry: OutboxEntry): OutboxEntry {
    this.#entries.set(entry.id, entry);
    return entry;
  }

  #remove(entry: OutboxEntry): OutboxEntry {
    this.#entries.delete(entry.id);
    this.#retries.delete(entry.id);
    return entry;
  }
}
