/** Sends a reply as drafts while it is being generated, and then as one message. */

import {
  type AckPayload,
  HearthError,
  type Http,
  isEncrypted,
  type MessageContent,
  newMessageId,
} from "../index.ts";
import { sleep, withTimeout } from "../waiting.ts";
import { LENGTH_MAX } from "./limits.ts";

/** The pause between two parts. */
const INTERVAL_MS = 100;
/** The whole text is repeated this often, for new readers and so that the draft does not expire. */
const REPEAT_MS = 2_000;
/** The longest time for which a lost part delays the message. */
const TIMEOUT_MS = 3_000;
/** The first half of a character, which is not valid in JSON text. */
const TRAILING_SURROGATE = /[\ud800-\udbff]$/;

export interface ReplyOptions extends Omit<MessageContent, "body"> {
  /** The `client_msg_id`. */
  id?: string;
  /** Receives the errors of drafts, which do not fail the reply. */
  onDraftError?(error: unknown): void;
}

/**
 * Shows `chunks` to the conversation's readers as they arrive, and then sends their concatenation.
 * Only bots and `app:` may send drafts. A draft cannot name a thread, so the drafts of a reply in
 * one are empty.
 *
 * If `chunks` throws or the message is rejected, it withdraws the draft and throws that error.
 */
export async function streamReply(
  http: Http,
  conversation: string,
  chunks: AsyncIterable<string> | Iterable<string>,
  { id = newMessageId(), onDraftError, ...content }: ReplyOptions = {},
): Promise<AckPayload> {
  if (isEncrypted(conversation))
    throw new HearthError({ code: "unsupported", message: "the conversation is encrypted" });
  const signalTyping: SignalTyping = async (state, part) => {
    const body = { state, draft: part && { client_msg_id: id, ...part } };
    try {
      await withTimeout(TIMEOUT_MS, undefined, (signal) =>
        http.post("/v1/conversations/{id}/typing", { path: { id: conversation }, body, signal }),
      );
      return true;
    } catch (error) {
      onDraftError?.(error);
      return false;
    }
  };
  try {
    const text = await collect(chunks, signalTyping, !content.thread);
    const body = { ...content, conversation_id: conversation, client_msg_id: id, body: text };
    return await http.post("/v1/messages", { body });
  } catch (error) {
    await signalTyping("stop");
    throw error;
  }
}

/** Resolves to whether the edge has accepted the signal. */
type SignalTyping = (
  state: "start" | "stop",
  part?: { offset: number; text: string },
) => Promise<boolean>;

async function collect(
  chunks: AsyncIterable<string> | Iterable<string>,
  signalTyping: SignalTyping,
  showsText: boolean,
): Promise<string> {
  let text = "";
  const done = new AbortController();
  const read = () => (showsText ? text.replace(TRAILING_SURROGATE, "") : "");
  const sending = sendParts(read, signalTyping, done.signal);
  try {
    for await (const chunk of chunks) {
      text += chunk;
      if (text.length > LENGTH_MAX)
        throw new HearthError({ code: "too_large", message: "the reply is too long" });
    }
    return text;
  } finally {
    done.abort();
    await sending;
  }
}

/** Has one request in flight at a time, which keeps the parts in order. */
async function sendParts(
  read: () => string,
  signalTyping: SignalTyping,
  done: AbortSignal,
): Promise<void> {
  let sentLength = 0;
  let repeatAt = 0;
  while (!done.aborted) {
    const text = read();
    const repeats = performance.now() >= repeatAt;
    if (repeats) repeatAt = performance.now() + REPEAT_MS;
    if (repeats || text.length > sentLength) {
      const offset = repeats ? 0 : sentLength;
      const isAccepted = await signalTyping("start", { offset, text: text.slice(offset) });
      // After a failure, nothing is sent until the next repetition.
      sentLength = isAccepted ? text.length : Infinity;
    }
    await sleep(INTERVAL_MS, done);
  }
}
