/** Applies a frame from the edge to the state that outlives a session. */

import type { ServerFrame } from "../core/frames.ts";
import type { Presence } from "../core/presence.ts";
import type { Receipts } from "../core/receipts.ts";
import type { Syncs } from "../core/sync.ts";
import type { Emitter } from "../emitter.ts";
import type { Settings } from "../options.ts";
import type { Sends } from "../sends.ts";

/** The client state that outlives a session. */
export interface ClientParts {
  settings: Settings;
  emitter: Emitter;
  sends: Sends;
  syncs: Syncs;
  receipts: Receipts;
  presence: Presence;
}

export function receive(parts: ClientParts, frame: ServerFrame, now: number): unknown {
  const { emitter, sends, syncs } = parts;
  const { type, payload } = frame;
  const { re = "", conversation_id: conversation = "" } = frame;
  switch (type) {
    case "message.ack":
      return sends.changed(sends.outbox.acked(re, payload));
    case "message.new":
      return syncs.accept({ type: "message", conversation, payload });
    case "message.edited":
      return syncs.accept({ type: "edited", conversation, payload });
    case "message.deleted":
      return syncs.accept({ type: "deleted", conversation, payload });
    case "reaction":
      return syncs.accept({ type, conversation, payload });
    case "conversation.updated":
      return syncs.accept({ type: "updated", conversation, payload });
    case "conversation.joined":
      return syncs.joined(payload);
    case "conversation.left":
      return syncs.left(conversation, payload);
    case "behind":
      return syncs.behind(conversation, payload.to_seq);
    case "sync.reset":
      return syncs.reset(conversation, payload);
    case "sync.done":
      return syncs.done(re, payload, now);
    case "typing":
      return emitter.hasCapacity && emitter.emit({ type, conversation, payload });
    case "receipt":
      return emitter.emit({ type: payload.thread ? "threadRead" : type, conversation, payload });
    case "thread.updated":
      return emitter.emit({ type: "thread", conversation, payload });
    case "presence":
      return emitter.emit({ type, payload });
    case "conversation.settings":
      if (payload.marked_unread) parts.receipts.onMarkedUnread(conversation);
      return emitter.emit({ type: "settings", conversation, payload });
    case "user.updated":
      return emitter.emit(
        "settings" in payload ? { type: "me", payload } : { type: "user", payload },
      );
    case "user.blocked":
      return emitter.emit({ type: "blocked", payload });
    case "error":
      return onError(parts, frame as ErrorFrame, now);
    default:
      // These frames concern only the session, or `mls/link`. Frames from a later protocol version
      // are ignored.
      return type satisfies "hello" | "goaway" | "pong" | "token.renewed" | `mls.${string}`;
  }
}

type ErrorFrame = Extract<ServerFrame, { type: "error" }>;

function onError({ emitter, sends, syncs }: ClientParts, frame: ErrorFrame, now: number): void {
  const { re, conversation_id: conversation } = frame;
  const { code, message, retry_after_ms } = frame.payload;
  const error = { code, message, retryAfterMs: retry_after_ms ?? undefined };
  if (!re) emitter.emit({ type: "error", conversation, error });
  else if (syncs.owns(re)) syncs.onRejected(re, conversation, error, now);
  else void sends.changed(sends.outbox.onRejected(re, error, now));
}
