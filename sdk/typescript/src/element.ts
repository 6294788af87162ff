/** The types of `<hearth-chat>`. The element itself is loaded from an edge's `/sdk/element.js`. */

export interface HearthChatEvents {
  /** `count` is that of `conversation` if it is set, and `total` that of all conversations. */
  unread: CustomEvent<{ count: number; total: number }>;
  /** `code` is `load_failed`, `token_failed`, or a code of `HearthError`. */
  error: CustomEvent<{ code: string; message: string }>;
}

interface Members {
  /** Returns the user's JWT. `null` ends the session. */
  token: (() => Promise<string> | string) | null | undefined;
  /** The id of the only conversation to show. */
  conversation: string | null | undefined;
  readonly unread: number;
  addEventListener<Type extends keyof HearthChatEvents>(
    type: Type,
    listener: (event: HearthChatEvents[Type]) => void,
    options?: boolean | AddEventListenerOptions,
  ): void;
  removeEventListener<Type extends keyof HearthChatEvents>(
    type: Type,
    listener: (event: HearthChatEvents[Type]) => void,
  ): void;
}

export type HearthChatElement = Members & HTMLElement;

declare global {
  interface HTMLElementTagNameMap {
    "hearth-chat": HearthChatElement;
  }
}
