// One socket for all tabs. A Web Lock elects the leader; a BroadcastChannel carries the rest.
// The model talks to this class alone, and never knows whether its tab leads.

import {
  type Client,
  type ClientEvent,
  HearthError,
  newMessageId,
  type Operation,
  type TokenSource,
} from "@hearth/client";
import { Leader } from "./leader.ts";
import type { Method, TabMessage } from "./messages.ts";

export interface Listener {
  event(event: ClientEvent): void;
  /** A new client runs. It knows nothing of what this tab follows and watches. */
  elected(): void;
  signedOut(): void;
}

const UNCONFIRMED_MAX = 64;

export class Tabs {
  private readonly channel: BroadcastChannel;
  private leader?: Leader;
  /** Operations that no leader has stored yet. The next leader gets them under the same id. */
  private readonly unconfirmed = new Map<
    string,
    { operation: Operation } & PromiseWithResolvers<void>
  >();

  constructor(
    scope: string,
    token: TokenSource,
    private readonly listener: Listener,
  ) {
    this.channel = new BroadcastChannel(scope);
    this.channel.onmessage = ({ data }) => this.receive(data);
    this.post({ kind: "opened" });
    navigator.locks.request(`${scope}leader`, () => {
      this.leader = new Leader(scope, token, (message) => this.post(message));
      this.post({ kind: "elected" });
      // Held until the tab closes.
      return new Promise(() => {});
    });
  }

  call<M extends Method>(method: M, ...args: Parameters<Client[M]>): void {
    this.post({ kind: "call", method, args });
  }

  /** Resolves when the operation rests in the outbox. */
  async enqueue(operation: Operation): Promise<void> {
    if (this.unconfirmed.size >= UNCONFIRMED_MAX) {
      throw new HearthError({ code: "outbox_full", message: "the leading tab does not answer" });
    }
    const id = newMessageId();
    const queued = Promise.withResolvers<void>();
    this.unconfirmed.set(id, { operation, ...queued });
    this.post({ kind: "enqueue", id, operation });
    return queued.promise;
  }

  /** Tells every tab, this one included. */
  post(message: TabMessage): void {
    this.channel.postMessage(message);
    // Later, so that the client is never called from inside one of its own events.
    queueMicrotask(() => this.receive(message));
  }

  private receive(message: TabMessage): void {
    switch (message.kind) {
      case "opened":
      case "call":
      case "enqueue":
        this.leader?.serve(message);
        break;
      case "event":
        this.listener.event(message.event);
        break;
      case "elected":
        this.listener.elected();
        for (const [id, { operation }] of this.unconfirmed)
          this.post({ kind: "enqueue", id, operation });
        break;
      case "queued":
        if (message.error) this.unconfirmed.get(message.id)?.reject(new HearthError(message.error));
        else this.unconfirmed.get(message.id)?.resolve();
        this.unconfirmed.delete(message.id);
        break;
      case "signed-out":
        this.listener.signedOut();
    }
  }
}
