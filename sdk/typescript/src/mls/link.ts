/**
 * Sits between a session and its transport. It encrypts the sends of encrypted conversations, and
 * decrypts their frames before the session orders them, so cursors never pass an undecrypted
 * message. It contains no MLS code, so that a page can load that on demand.
 */

import {
  type ClientFrame,
  HearthError,
  isEncrypted,
  type Link,
  type ServerFrame,
  type Wait,
} from "../index.ts";
import { Inbound } from "./link/inbound.ts";
import { Outbound } from "./link/outbound.ts";

export { isEncrypted };

export type SendFrame = Extract<ClientFrame, { type: "message.send" | "message.edit" }>;

/** The ciphertexts of the first messages of a queue. */
export interface Batch {
  payloads: SendFrame["payload"][];
  /** Identifies the members and the keys for which they were encrypted. */
  basis: number;
  unreachable: string[];
}

/** `drain` means that the messages in flight must have an outcome first. */
export type Sealed = ({ type: "ready" } & Batch) | { type: "drain" } | ({ type: "waiting" } & Wait);

/** Handles the frames of encrypted conversations. `Encryption` implements it. */
export interface Cipher {
  /** Encrypts the front of a queue, given the basis of the messages in flight. It is idempotent. */
  seal(conversation: string, queue: SendFrame[], inFlight?: number): Promise<Sealed>;
  /** Records a final rejection, and returns whether to encrypt the messages again. */
  onRejected(conversation: string, ids: string[], code: string): Promise<boolean>;
  /** Resolves when a waiting message should be tried again. */
  nextChance(): Promise<void>;
  /** Returns the frames with their plaintext. A failure ends the session. */
  receive(conversation: string, frames: ServerFrame[]): Promise<ServerFrame[]>;
  mayAcknowledge(conversation: string, seq: number): Promise<boolean>;
}

/** The parts of a link that both directions use. */
export interface Ends {
  transport: Link;
  session: Link;
  cipher(): Promise<Cipher>;
  isClosed: boolean;
}

/** Returns a link for `Options.intercept`. A function is called whenever the cipher is needed. */
export function withCipher(transport: Link, source: Cipher | (() => Promise<Cipher>)): Link {
  const session: Link = {
    encrypts: true,
    send(frame) {
      const id = (frame.type !== "ping" && frame.conversation_id) || "";
      if (isEncrypted(id)) outbound.send(id, frame);
      else transport.send(frame);
    },
    close() {
      ends.isClosed = true;
      session.onFrame = session.onClose = session.onWait = session.onReturn = undefined;
      transport.close();
    },
  };
  const ends = { transport, session, cipher: () => load(source), isClosed: false };
  const [inbound, outbound] = [new Inbound(ends), new Outbound(ends)];
  transport.onClose = (error) => session.onClose?.(error);
  transport.onFrame = (frame) => {
    if (!frame || !outbound.takeOutcome(frame)) inbound.accept(frame);
  };
  return session;
}

async function load(source: Cipher | (() => Promise<Cipher>)): Promise<Cipher> {
  try {
    return typeof source === "function" ? await source() : source;
  } catch (error) {
    if (error instanceof HearthError) throw error;
    throw new HearthError({ code: "unreachable", message: String(error) });
  }
}
