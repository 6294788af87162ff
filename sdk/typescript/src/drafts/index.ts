/** Streamed replies: `streamReply` writes one, and `Drafts` reassembles those of others. */

export { type Draft, Drafts } from "./reader.ts";
export { type ReplyOptions, streamReply } from "./writer.ts";
