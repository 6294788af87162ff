/** What a program reads. All of it is plain data that survives `structuredClone`. */

import type { OutboxEntry } from "./core/outbox.ts";
import type { Failure } from "./error.ts";
import type * as wire from "./types.gen.ts";

export interface State {
  /** `connecting`: looking for an edge. `offline`: none answered; the client keeps trying. */
  phase: "connecting" | "online" | "offline" | "closed";
  /** The region of the current session, or of the last one. */
  region?: string;
  /** The URL of that session's edge. */
  edge?: string;
  /** Missed events are on their way. */
  behind: boolean;
  /** Set from a `goaway`, or the discovery of a nearer edge, until the next session. */
  moving?: { edge?: string; region?: string };
  /** The store failed. The outbox goes on in memory and may not survive a reload. */
  storeFailed: boolean;
  /** Why the client is not online. */
  error?: Failure;
}

/** The history of a conversation: each change once, in `ver` order. */
export type Change = { conversation: string } & (
  | { type: "message"; payload: wire.MessagePayload }
  | { type: "edited"; payload: wire.EditedPayload }
  | { type: "deleted"; payload: wire.DeletedPayload }
  | { type: "reaction"; payload: wire.ReactionPayload }
  | { type: "updated"; payload: wire.UpdatedPayload }
);

export type ClientEvent =
  | Change
  | { type: "joined"; conversation: string; payload: wire.JoinedPayload }
  /** Without a payload, the user was removed while this client was away. */
  | { type: "left"; conversation: string; payload?: wire.LeftPayload }
  /** Changes of older messages were skipped: read those you show again. New messages still come. */
  | { type: "outdated"; conversation: string }
  /** A lost region took messages with it. Forget all after `seq`; their replacements follow. */
  | { type: "rewound"; conversation: string; seq: number }
  | { type: "typing"; conversation: string; payload: wire.TypingPayload }
  | { type: "receipt"; conversation: string; payload: wire.ReceiptPayload }
  | { type: "settings"; conversation: string; payload: wire.ConversationSettingsPayload }
  | { type: "presence"; payload: wire.PresencePayload }
  | { type: "me"; payload: wire.MePayload }
  | { type: "blocked"; payload: wire.BlockedPayload }
  /** A session began. The inbox shows conversations that the user joined meanwhile. */
  | { type: "connected"; payload: Omit<wire.Hello, "resume"> }
  | { type: "state"; state: State }
  /** An entry was queued, restored or changed. `acked` and `discarded` ones have left the outbox. */
  | { type: "outbox"; entry: OutboxEntry }
  /** A refusal that concerns no entry of the outbox. */
  | { type: "error"; conversation?: string; error: Failure };

export type EventOf<Type extends ClientEvent["type"]> = Extract<ClientEvent, { type: Type }>;
