/** Answers one conversation's part of a `sync` frame from the HTTP API. */

import type { ServerFrame } from "../core/frames.ts";
import type { Head, SyncRequest } from "../core/order.ts";
import type { Http } from "../http.ts";

const PAGE = 200;
/** Maximum number of changes or messages per `sync`. The client then requests the rest by `seq`. */
const SYNC_MAX = 1_000;

interface Context {
  http: Http;
  id: string;
  signal: AbortSignal;
  emit(frame: ServerFrame): void;
}

/** Emits the frames that an edge would send before `sync.done`, and returns the head. */
export async function catchUp(
  { http, id, signal, emit }: Context,
  { by, after }: SyncRequest,
): Promise<Head> {
  const input = { path: { id }, signal };
  const messages = (query: { after?: number; limit?: number; at_least_ver?: number }) =>
    http.get("/v1/conversations/{id}/messages", { ...input, query: { limit: PAGE, ...query } });
  const changes = (after_ver: number) =>
    http.get("/v1/conversations/{id}/changes", { ...input, query: { after_ver, limit: PAGE } });

  const first = by === "seq" ? { after } : { limit: 1 };
  let page = await messages(first);
  if (after > (by === "seq" ? page.head_seq : page.ver)) {
    // A replica may lag. Only the home serves changes beyond the head, and reports its own version.
    page = await messages({ ...first, at_least_ver: (await changes(Number.MAX_SAFE_INTEGER)).ver });
  }
  const { head_seq, ver, first_seq } = page;
  const head = { seq: head_seq, ver };
  const reason = after > head[by] ? "ahead" : undefined;
  if (reason || (by === "seq" ? after < first_seq - 1 : ver - after > SYNC_MAX)) {
    emit({ type: "sync.reset", payload: { head_seq, ver, first_seq, reason } });
  } else if (by === "ver") {
    for (let from = after; from < ver; from = head.ver) {
      const next = await changes(from);
      for (const frame of next.changes) emit(frame as ServerFrame);
      head.ver = next.ver;
      if (!next.has_more) break;
    }
  } else {
    for (;;) {
      // Reactions and replies have their own events, and would be counted twice.
      for (const { reactions, thread_replies, thread_last_seq, ...payload } of page.messages) {
        emit({ type: "message.new", payload });
      }
      const last = page.messages.at(-1)?.seq ?? head_seq;
      if (last >= Math.min(head_seq, after + SYNC_MAX)) break;
      page = await messages({ after: last });
    }
  }
  return head;
}
