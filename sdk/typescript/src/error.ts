/** The only error type that this package throws, and the classification of errors for retries. */

import type { ErrorCode } from "./types.gen.ts";

/** An error as plain data. */
export interface Failure {
  /**
   * An error code of the protocol, or one of these client codes:
   * - `unreachable`: no edge responded. The outcome is unknown.
   * - `closed`: the client closed first. The outcome is unknown, and the store keeps the entry.
   * - `cancelled`: the application discarded the entry.
   * - `outbox_full`: nothing was queued.
   * - `rejected`: the server rejected an uploaded file. The message contains the reason.
   * - `backup_incomplete`: a restore of encrypted history could not read all of the backup.
   * - `session_ended`: the device was removed, its user was suspended, or its session was resumed
   *   elsewhere.
   */
  code:
    | ErrorCode
    | "unreachable"
    | "closed"
    | "cancelled"
    | "outbox_full"
    | "rejected"
    | "backup_incomplete"
    | "session_ended";
  /** A human-readable description. The wording may change. */
  message: string;
  retryAfterMs?: number;
  /** Other edges suggested by the edge that rejected the request. */
  alternatives?: string[];
}

export class HearthError extends Error {
  override readonly name = "HearthError";
  readonly code: Failure["code"];
  readonly retryAfterMs: number | undefined;
  readonly alternatives: string[];

  constructor(failure: Failure) {
    super(failure.message);
    this.code = failure.code;
    this.retryAfterMs = failure.retryAfterMs;
    this.alternatives = failure.alternatives ?? [];
  }
}

/**
 * Converts an error. Any error from a socket, `fetch` or the token source becomes `unreachable`.
 */
export function asHearthError(error: unknown): HearthError {
  if (error instanceof HearthError) return error;
  return new HearthError({ code: "unreachable", message: String(error) });
}

/** Returns whether the error is temporary. */
export function isRetryable({ code }: Failure): boolean {
  return [
    "rate_limited",
    "home_unavailable",
    "check_unavailable",
    "draining",
    "overloaded",
    "unreachable",
  ].includes(code);
}

/**
 * Returns whether the error may be temporary: `internal` means an unknown outcome, and tokens can
 * be renewed.
 */
export function mayBeTransient({ code }: Failure): boolean {
  return code === "internal" || code === "token_expired";
}

/** Matches the marker in bytes 14 and 15. See `ConversationId` in crates/protocol/wire. */
const HAS_EXTERNAL_ID = /^cnv_[a-z2-7]{22}[hpx7]hl[a-d]/;

/** A group with an external id is `not_found` to all but its members. */
export function isNotMember(conversation: string, { code }: Failure): boolean {
  return code === "not_a_member" || (code === "not_found" && HAS_EXTERNAL_ID.test(conversation));
}

export function isTokenRejected(failure: Failure | undefined): boolean {
  return failure?.code === "unauthenticated" || failure?.code === "token_expired";
}

/** Returns whether neither retrying later nor trying another edge can help. */
export function isPermanent(error: HearthError): boolean {
  return !isRetryable(error) && !mayBeTransient(error) && error.alternatives.length === 0;
}
