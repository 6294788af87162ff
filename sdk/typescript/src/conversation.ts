/** Shortcuts for reading the history of one conversation. `Http` provides all other routes. */

import type { Http } from "./http.ts";
import type { HistoryResponse, operations } from "./types.gen.ts";

/** Page parameters. Without `before` and `after`, the newest page is returned. */
export type Page = NonNullable<operations["readHistory"]["parameters"]["query"]> & {
  signal?: AbortSignal;
};

export interface Conversation {
  /** Returns messages in their current state, oldest first. */
  history(page?: Page): Promise<HistoryResponse>;
  /** Returns the message `root` and its replies. */
  thread(root: number, page?: Page): Promise<HistoryResponse>;
}

export function conversationOf(http: Http, id: string): Conversation {
  return {
    history: ({ signal, ...query } = {}) =>
      http.get("/v1/conversations/{id}/messages", { path: { id }, query, signal }),
    thread: (seq, { signal, ...query } = {}) =>
      http.get("/v1/conversations/{id}/threads/{seq}/messages", {
        path: { id, seq },
        query,
        signal,
      }),
  };
}
