/**
 * One connection attempt to one edge: stream token, upgrade, `hello`.
 *
 * A browser cannot see why a WebSocket upgrade was rejected. `POST /v1/ws/token` performs the same
 * checks and returns a problem document, so it is always called first.
 */

import { parse } from "../core/frames.ts";
import { request } from "../http/transport.ts";
import type { Settings } from "../options.ts";
import type { Hello, StreamTokenResponse } from "../types.gen.ts";

export interface Connection {
  edge: string;
  socket: WebSocket;
  hello: Hello;
  /** The identity token with which the session started. */
  token: string;
}

/**
 * Connects to an edge. `adopt` runs synchronously in the `hello` handler, because the next frame
 * may arrive before a promise resolves.
 */
export async function dial<Session>(
  settings: Settings,
  { edge, token, signal }: { edge: string; token: string; signal: AbortSignal },
  adopt: (connection: Connection) => Session,
): Promise<Session> {
  const body = { device_id: settings.device };
  const attempt = { url: `${edge}/v1/ws/token`, method: "POST", token, body, signal };
  const stream = await request<StreamTokenResponse>(settings.fetch, attempt);
  if (signal.aborted) throw signal.reason;
  const Socket = settings.WebSocket ?? WebSocket;
  // The first frame of every session is a `resume` or a `sync`.
  const url = `${edge.replace(/^http/, "ws")}/v1/stream?resume=1`;
  const socket = new Socket(url, ["hearth.v1", `hearth.token.${stream.token}`]) as WebSocket;
  return new Promise((resolve, reject) => {
    signal.addEventListener("abort", () => closeSocket(socket));
    socket.onerror = socket.onclose = () => reject(new Error("the upgrade failed"));
    socket.onmessage = ({ data }) => {
      const frame = parse(data);
      if (frame?.type === "hello") resolve(adopt({ edge, socket, hello: frame.payload, token }));
    };
  });
}

/**
 * Closes the socket without waiting for the closing handshake, which never completes on a half-open
 * connection.
 */
export function closeSocket(socket: WebSocket): void {
  socket.onmessage = socket.onclose = null;
  socket.close(1000);
}
