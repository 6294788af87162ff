/** The interface between a session and its transport, and the WebSocket implementation. */

import { type ClientFrame, parse, type ServerFrame } from "../core/frames.ts";
import type { Wait } from "../core/outbox.ts";
import type { Failure } from "../error.ts";
import type { Settings } from "../options.ts";

export interface Link {
  /** Only a link that encrypts is given the text and the receipts of encrypted conversations. */
  encrypts?: boolean;
  /**
   * Reports that the link holds an outbox entry back or, without a reason, is about to send it.
   * Returns false if the entry has been discarded.
   */
  onWait?(id: string, wait?: Wait): boolean;
  /** Returns an entry to the outbox, because one before it has to wait. */
  onReturn?(id: string): void;
  /** Whether a frame can overtake an earlier one. */
  reorders?: boolean;
  onFrame?(frame: ServerFrame | undefined): void;
  onClose?(error: Failure): void;
  send(frame: ClientFrame): void;
  /** Closes the link. No handler is called afterwards. */
  close(): void;
}

const CLOSE_CODES: Record<number, Failure["code"]> = {
  4001: "token_expired",
  4003: "session_ended",
};

export function openWebSocket(settings: Settings, edge: string, streamToken: string): Link {
  const Socket = settings.WebSocket ?? WebSocket;
  const url = `${edge.replace(/^http/, "ws")}/v1/stream`;
  const socket = new Socket(url, ["hearth.v1", `hearth.token.${streamToken}`]) as WebSocket;
  const link: Link = {
    send(frame) {
      if (socket.readyState === socket.OPEN) socket.send(JSON.stringify(frame));
    },
    // Does not wait for the closing handshake, which never completes on a half-open connection.
    close() {
      link.onFrame = link.onClose = undefined;
      socket.close(1000);
    },
  };
  socket.onmessage = ({ data }) => link.onFrame?.(parse(data));
  socket.onerror = () => link.onClose?.({ code: "unreachable", message: "the upgrade failed" });
  // From here on, an error is followed by a close event, whose code is more specific.
  socket.onopen = () => {
    socket.onerror = () => {};
  };
  socket.onclose = ({ code, reason }) =>
    link.onClose?.({
      code: CLOSE_CODES[code] ?? "unreachable",
      message: `connection closed: ${code} ${reason}`.trim(),
    });
  return link;
}
