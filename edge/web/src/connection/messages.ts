// The messages exchanged between the tabs of one account.

import type { Client, ClientEvent, Failure, Operation } from "@hearth/client";
import type { Notice } from "@hearth/client/mls";

/** The client methods that any tab may call. None of them returns a result. */
export type Method =
  | "follow"
  | "retry"
  | "discard"
  | "typing"
  | "read"
  | "delivered"
  | "setPresence"
  | "watchPresence"
  | "unwatchPresence";

export type TabMessage =
  // To the leader.
  | { kind: "opened" }
  | { kind: "call"; method: Method; args: Parameters<Client[Method]> }
  | { kind: "enqueue"; id: string; operation: Operation }
  // From the leader.
  | { kind: "elected" }
  | { kind: "event"; event: ClientEvent }
  | { kind: "queued"; id: string; error?: Failure }
  // To all tabs.
  | { kind: "encryption"; notice?: Notice }
  | { kind: "signed-out" };
