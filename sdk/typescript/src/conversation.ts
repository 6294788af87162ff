/** Short names for the pages of one conversation. `Http` has every other route. */

import type { Http } from "./http.ts";
import type { HistoryResponse, operations } from "./types.gen.ts";

/** Without `before` and `after`, the newest page. */
export type Page = NonNullable<operations["readHistory"]["parameters"]["query"]> & {
  signal?: AbortSignal;
};

export interface Conversation {
  /** Messages as they are now, oldest first. */
  history(page?: Page): Promise<HistoryResponse>;
  /** The message `root` and its replies. */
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
