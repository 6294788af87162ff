/**
 * Sits between a session and its transport. It diverts the sends of encrypted conversations, and
 * decrypts their frames before the session orders them, so cursors never pass an undecrypted
 * message. It contains no MLS code, so that a page can load that on demand.
 */

import {
  type AckPayload,
  type ClientFrame,
  type ErrorCode,
  HearthError,
  type Link,
  type ServerFrame,
} from "../index.ts";

/** If more frames wait for decryption, the session ends and the next one requests them again. */
const WAITING_MAX = 4_096;
const BASE32 = "abcdefghijklmnopqrstuvwxyz234567";
const ENCRYPTED_MARKER = 0xe2_4d_4c_53_00_01;

export type SendFrame = Extract<ClientFrame, { type: "message.send" | "message.edit" }>;

/** Handles the frames of encrypted conversations. */
export interface Cipher {
  /** Encrypts and sends a frame. */
  send(conversation: string, frame: SendFrame): Promise<AckPayload>;
  /** Returns the frame with its plaintext. A failure ends the session. */
  receive(conversation: string, frame: ServerFrame): Promise<ServerFrame>;
}

/**
 * Returns whether a conversation is end-to-end encrypted. That is part of its id, so a server
 * cannot present it as plain. See `ConversationId` in crates/protocol/wire.
 */
export function isEncrypted(conversation: string): boolean {
  const bits = conversation
    .slice("cnv_".length)
    .replace(/./g, (digit) => BASE32.indexOf(digit).toString(2).padStart(5, "0"));
  return Number.parseInt(bits.slice(64, 112), 2) === ENCRYPTED_MARKER;
}

/** Returns a link for `Options.intercept`. */
export function withCipher(inner: Link, cipher: Cipher): Link {
  /** The last waiting frame of each conversation. `sync.done` waits under the empty id. */
  const tails = new Map<string, Promise<void>>();
  let waiting = 0;
  let isClosed = false;

  const link: Link = {
    send(frame) {
      if (frame.type !== "message.send" && frame.type !== "message.edit") return inner.send(frame);
      const { id: re, conversation_id = "" } = frame;
      if (!isEncrypted(conversation_id)) return inner.send(frame);
      const echo = { re, conversation_id };
      cipher.send(conversation_id, frame).then(
        (payload) => emit({ ...echo, type: "message.ack", payload }),
        (error) => emit({ ...echo, type: "error", payload: errorPayload(error) }),
      );
    },
    close() {
      isClosed = true;
      inner.close();
    },
  };

  function emit(frame: ServerFrame | undefined): void {
    if (isClosed) return;
    if (!frame?.type.startsWith("mls.")) return void link.onFrame?.(frame);
    // To the session, a handshake is a change without content that fills its `ver`.
    const { ver, epoch } = frame.payload as { ver: number; epoch: number };
    link.onFrame?.({ ...frame, type: "conversation.updated", payload: { ver, epoch } });
  }

  function fail(message: string): void {
    if (!isClosed) link.onClose?.({ code: "unreachable", message });
    link.close();
  }

  function enqueue(id: string, result: Promise<ServerFrame>): void {
    const tail = result
      .then(emit, (error) => fail(`decryption failed: ${error}`))
      .finally(() => {
        waiting--;
        if (tails.get(id) === tail) tails.delete(id);
      });
    tails.set(id, tail);
    if (++waiting > WAITING_MAX) fail("too many frames are waiting for decryption");
  }

  inner.onClose = (error) => link.onClose?.(error);
  inner.onFrame = (frame) => {
    if (frame?.type === "sync.done" && tails.size > 0) {
      const earlier = Promise.all(tails.values());
      return enqueue(
        "",
        earlier.then(() => frame),
      );
    }
    const id = frame?.conversation_id;
    if (!frame || !id || !isEncrypted(id)) return emit(frame);
    const isChange =
      "ver" in frame.payload && "epoch" in frame.payload && frame.type !== "message.ack";
    const isMessage = frame.type === "message.new" || frame.type === "message.edited";
    const decrypt = () =>
      !isClosed && (isChange || isMessage) ? cipher.receive(id, frame) : frame;
    enqueue(id, Promise.resolve(tails.get(id)).then(decrypt));
  };
  return link;
}

function errorPayload(error: unknown) {
  // The outbox retries `internal` a few times. It covers failures of the key store.
  if (!(error instanceof HearthError)) return { code: "internal" as const, message: String(error) };
  // A rejected token concerns the session, and must not fail an outbox entry.
  const code = error.code === "unauthenticated" ? "unreachable" : error.code;
  return { code: code as ErrorCode, message: error.message, retry_after_ms: error.retryAfterMs };
}
