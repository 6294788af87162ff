// The messages between `<hearth-chat>` and the page in its frame. They travel through a
// `MessageChannel`, which the element posts to the edge's origin after each load of the frame.
//
// An element can outlive an upgrade of the edge, so only add to these types.

/** The CSS properties that a host can set, without their prefix `--hearth-`. */
export const STYLES = ["accent", "on-accent", "background", "text", "font"] as const;

export interface HostState {
  /** The only conversation to show. */
  conversation?: string;
  language: string;
  colorScheme: string;
  styles: Record<string, string>;
  /** Whether the user can see the element. */
  isVisible: boolean;
  /** Whether the host's window has the focus. */
  isFocused: boolean;
}

export type ToFrame =
  | { type: "state"; state: HostState }
  /** Answers `check`, after any change of the state. */
  | { type: "checked" }
  /** The host has set another token function, whose result follows. */
  | { type: "source-changed" }
  /** Without `token`, the function has failed. */
  | { type: "token"; token?: string }
  | { type: "relay"; message: unknown }
  /** Starts or ends the frame's turn to run the session. */
  | { type: "leader"; isLeader: boolean };

export type ToHost =
  | { type: "token-needed" }
  | { type: "check" }
  /** The frames that name the same identity share a session. */
  | { type: "join"; identity: string }
  /** A message for all others of them. */
  | { type: "relay"; message: unknown }
  /** Asks to run their session, if no frame does or with `steal`. */
  | { type: "lead"; steal: boolean }
  | { type: "unread"; count: number; total: number }
  | { type: "error"; code: string; message: string }
  /** Requests a new frame. Unlike a reload, the user cannot cancel that. */
  | { type: "restart" };
