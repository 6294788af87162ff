/** Converts errors to and from those of the core. */

import { type Failure, HearthError } from "../index.ts";

/** After these, the outcome is unknown, or the cause does not lie in the operation. */
const TRANSIENT: Failure["code"][] = [
  "unreachable",
  "internal",
  "home_unavailable",
  "closed",
  "rate_limited",
  "draining",
  "overloaded",
  "unauthenticated",
  "token_expired",
];

export interface CoreError extends Failure {
  is_transient: boolean;
}

/** An error that would occur again, whatever its code. */
export class PermanentError extends HearthError {}

/** Code could not be downloaded. Sends wait for it, but delivery continues without the text. */
export class LoadError extends HearthError {}

/** Any other error, such as a failure of the key store, becomes `internal`. */
export function toHearthError(error: unknown): HearthError {
  if (error instanceof HearthError) return error;
  return new HearthError({ code: "internal", message: String(error) });
}

export function isTransient(error: Failure): boolean {
  return !(error instanceof PermanentError) && TRANSIENT.includes(error.code);
}

export function toCoreError(error: HearthError): CoreError {
  return { code: error.code, message: error.message, is_transient: isTransient(error) };
}

export function fromCoreError(error: CoreError): HearthError {
  return error.is_transient ? new HearthError(error) : new PermanentError(error);
}
