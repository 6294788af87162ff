/** The one error that this package throws, and which refusals are worth a retry. */

import type { ErrorCode } from "./types.gen.ts";

/** An error as plain data. */
export interface Failure {
  /**
   * A code of the protocol, or one of the client:
   * - `unreachable`: no edge answered. The outcome is unknown.
   * - `closed`: the client ended first. The outcome is unknown, and the store keeps the entry.
   * - `cancelled`: the program discarded the entry.
   * - `outbox_full`: nothing was queued.
   * - `rejected`: the mesh refuses an uploaded file. The message is the reason.
   * - `session_ended`: the device was removed, its user suspended, or its session resumed elsewhere.
   */
  code:
    | ErrorCode
    | "unreachable"
    | "closed"
    | "cancelled"
    | "outbox_full"
    | "rejected"
    | "session_ended";
  /** For people; the words may change. */
  message: string;
  retryAfterMs?: number;
  /** Edges that the refusing edge suggests. */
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

/** Any error of a socket, of `fetch` or of the token source counts as `unreachable`. */
export function asHearthError(error: unknown): HearthError {
  if (error instanceof HearthError) return error;
  return new HearthError({ code: "unreachable", message: String(error) });
}

/** The refusal passes with time. */
export function isRetryable({ code }: Failure): boolean {
  return ["rate_limited", "home_unavailable", "draining", "overloaded", "unreachable"].includes(
    code,
  );
}

/** The refusal may pass: `internal` hides an unknown outcome, and tokens get renewed. */
export function isDoubtful({ code }: Failure): boolean {
  return code === "internal" || code === "token_expired";
}

export function isTokenRefused(failure: Failure | undefined): boolean {
  return failure?.code === "unauthenticated" || failure?.code === "token_expired";
}

/** Neither time nor another edge will help. */
export function isPermanent(error: HearthError): boolean {
  return !isRetryable(error) && !isDoubtful(error) && error.alternatives.length === 0;
}
