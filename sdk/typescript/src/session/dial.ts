/**
 * One connection attempt to one edge: a stream token, then each transport until one yields `hello`.
 *
 * A browser cannot see why a WebSocket upgrade was rejected. `POST /v1/ws/token` performs the same
 * checks and returns a problem document, so it is always called first. If it succeeds and the
 * upgrade fails, the network probably blocks WebSockets.
 */

import { asHearthError, HearthError } from "../error.ts";
import { request } from "../http/transport.ts";
import type { Transport } from "../options.ts";
import type { Hello, StreamTokenResponse } from "../types.gen.ts";
import { withTimeout } from "../waiting.ts";
import { type Link, openWebSocket } from "./link.ts";
import type { ClientParts } from "./receive.ts";

export interface Connection {
  edge: string;
  transport: Transport;
  link: Link;
  hello: Hello;
  /** The identity token with which the session started. */
  token: string;
}

/**
 * Connects to an edge. `adopt` runs synchronously in the `hello` handler, because the next frame
 * may arrive before a promise resolves.
 */
export async function dial<Session>(
  { settings, presence }: ClientParts,
  attempt: { edge: string; token: string; transports: Transport[]; stop: AbortSignal },
  adopt: (connection: Connection) => Session,
): Promise<Session> {
  const { edge, token, transports, stop } = attempt;
  const [url, body] = [`${edge}/v1/ws/token`, { device_id: settings.device }];
  const stream = await withTimeout(settings.dialTimeoutMs, stop, (signal) =>
    request<StreamTokenResponse>(settings.fetch, { url, method: "POST", token, body, signal }),
  );
  const open = async (transport: Transport, signal: AbortSignal) => {
    const fallback = transport !== "websocket" && (await import("../fallback.ts"));
    if (signal.aborted) throw signal.reason;
    const link: Link = fallback
      ? new fallback.HttpLink(settings, edge, transport, presence.choice)
      : openWebSocket(settings, edge, stream.token);
    signal.addEventListener("abort", () => link.close());
    return new Promise<Session>((resolve, reject) => {
      link.onClose = (error) => reject(new HearthError(error));
      link.onFrame = (frame) => {
        if (frame?.type !== "hello") return;
        resolve(adopt({ edge, transport, link, hello: frame.payload, token }));
      };
    });
  };
  let failure: unknown = "`transports` is empty";
  for (const transport of transports) {
    try {
      return await withTimeout(settings.dialTimeoutMs, stop, (signal) => open(transport, signal));
    } catch (thrown) {
      failure = thrown;
      if (asHearthError(thrown).code !== "unreachable") break;
    }
  }
  throw failure;
}
