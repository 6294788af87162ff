/**
 * One attempt at one edge: stream token, upgrade, `hello`.
 *
 * A browser cannot see why an upgrade was refused. `POST /v1/ws/token` makes the same checks and
 * answers with a problem, so it always comes first.
 */

import { parse } from "../core/frames.ts";
import { request } from "../http/transport.ts";
import type { Settings } from "../options.ts";
import type { Hello, StreamTokenResponse } from "../types.gen.ts";

export interface Connection {
  edge: string;
  socket: WebSocket;
  hello: Hello;
  /** The identity token that the session began with. */
  token: string;
}

/** `adopt` runs inside the event of `hello`: the next frame may follow before any promise does. */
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
  const url = `${edge.replace(/^http/, "ws")}/v1/stream`;
  const socket = new Socket(url, ["hearth.v1", `hearth.token.${stream.token}`]) as WebSocket;
  return new Promise((resolve, reject) => {
    signal.addEventListener("abort", () => hangUp(socket));
    socket.onerror = socket.onclose = () => reject(new Error("the upgrade failed"));
    socket.onmessage = ({ data }) => {
      const frame = parse(data);
      if (frame?.type === "hello") resolve(adopt({ edge, socket, hello: frame.payload, token }));
    };
  });
}

/** Does not wait for the closing handshake: on a half-open line it never ends. */
export function hangUp(socket: WebSocket): void {
  socket.onmessage = socket.onclose = null;
  socket.close(1000);
}
