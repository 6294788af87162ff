/**
 * The frames of the stream, and the validation that keeps a poison frame out of the outbox. No I/O.
 */

import { HearthError } from "../error.ts";
import type { ClientPayloads, ServerPayloads } from "../types.gen.ts";
import { FRAME_BYTES_MAX } from "./limits.ts";
import type { Operation } from "./outbox.ts";

type Frames<Payloads> = {
  [Type in keyof Payloads]: {
    type: Type;
    payload: Payloads[Type];
    id?: string;
    re?: string;
    conversation_id?: string;
    client_msg_id?: string;
    traceparent?: string;
  };
}[keyof Payloads];

export type ServerFrame = Frames<ServerPayloads>;
export type ClientFrame = Frames<Omit<ClientPayloads, "ping">> | { type: "ping" };

const FRAME_DEPTH_MAX = 32;

/** Parses a frame. Returns `undefined` if it is malformed. */
export function parse(text: string): ServerFrame | undefined {
  try {
    const frame = JSON.parse(text);
    return frame.type && frame.payload ? frame : undefined;
  } catch {
    return undefined;
  }
}

export function frameOf(id: string, operation: Operation): ClientFrame {
  const { conversation: conversation_id, type, payload, traceparent } = operation;
  return { id, type, conversation_id, client_msg_id: id, payload, traceparent } as ClientFrame;
}

/**
 * Returns a copy of the operation as plain JSON. Throws for an operation that the edge would reject
 * without being able to identify the frame, because such an entry would be resent forever.
 */
export function validateOperation(
  id: string,
  { conversation, type, payload, traceparent }: Operation,
): Operation {
  const text = wellFormed(JSON.stringify({ conversation, type, payload, traceparent }));
  const operation: Operation = JSON.parse(text);
  if (!/^[\w-]{1,64}$/.test(id) || typeof conversation !== "string") {
    const message = "missing conversation, or id is not 1-64 of A-Za-z0-9_-";
    throw new HearthError({ code: "bad_request", message });
  }
  const bytes = new TextEncoder().encode(JSON.stringify(frameOf(id, operation))).length;
  if (bytes > FRAME_BYTES_MAX || exceedsDepth(operation, FRAME_DEPTH_MAX)) {
    throw new HearthError({ code: "too_large", message: "the frame is too long or too deep" });
  }
  return operation;
}

/**
 * Replaces lone surrogates, which UTF-8 cannot encode. They occur in text that was cut inside an
 * emoji.
 */
function wellFormed(json: string): string {
  // `JSON.stringify` escapes only lone surrogates, in both keys and values.
  return json.replace(/(\\\\)|\\ud[89a-f]../g, (_, backslash) => backslash ?? "\uFFFD");
}

function exceedsDepth(value: unknown, levels: number): boolean {
  if (typeof value !== "object" || value === null) return false;
  return levels === 0 || Object.values(value).some((inner) => exceedsDepth(inner, levels - 1));
}
