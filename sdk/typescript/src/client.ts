/** What a program calls. */

import { type Conversation, conversationOf } from "./conversation.ts";
import type { Cursor } from "./core/order.ts";
import type { Operation, OutboxEntry } from "./core/outbox.ts";
import { Presence } from "./core/presence.ts";
import { Receipts } from "./core/receipts.ts";
import { Syncs } from "./core/sync.ts";
import { Emitter } from "./emitter.ts";
import { type Failure, HearthError } from "./error.ts";
import type { ClientEvent, EventOf, State } from "./events.ts";
import { Http } from "./http.ts";
import { type Options, withDefaults } from "./options.ts";
import { type SendOptions, Sends, type Sent } from "./sends.ts";
import { Service } from "./service.ts";
import type { Parts } from "./session/receive.ts";
import type { MessageContent, PresenceChoice } from "./types.gen.ts";
import { deferred } from "./waiting.ts";

const CLOSED: Failure = { code: "closed", message: "closed by the program" };

/**
 * One user on one device. It connects in the background and keeps trying until it is closed or
 * refused for good. Every method may be called at once, and while offline.
 */
export class Client {
  /** Groups, members, inbox and people, with this client's edges and tokens. */
  readonly http: Http;
  readonly #parts: Parts;
  readonly #service: Service;

  constructor(options: Options) {
    if (!options.WebSocket && !globalThis.WebSocket) {
      throw new TypeError("this runtime has no WebSocket: pass that of the package `ws`");
    }
    const settings = withDefaults(options);
    const emitter = new Emitter(settings.eventMessages, () => this.#wake());
    this.#parts = {
      settings,
      emitter,
      sends: new Sends(settings, emitter),
      syncs: new Syncs(emitter),
      receipts: new Receipts(),
      presence: new Presence(),
    };
    this.http = new Http(settings);
    this.#service = new Service(this.#parts, this.http);
    this.on("outbox", () => this.#wake());
    this.on("rewound", ({ conversation, seq }) => this.#parts.receipts.rewind(conversation, seq));
    for (const [id, cursor] of Object.entries(options.cursors ?? {})) this.follow(id, cursor);
  }

  /** A new object after every change. */
  get state(): State {
    return this.#parts.emitter.state;
  }

  /** Calls the listener now and after every change of `state`. Returns how to stop. */
  subscribe(listener: (state: State) => void): () => void {
    listener(this.state);
    return this.on("state", ({ state }) => listener(state));
  }

  /** Waits for a session. Rejects when the client ends first. */
  ready(): Promise<void> {
    const { promise, resolve, reject } = deferred();
    const unsubscribe = this.subscribe(({ phase, error = CLOSED }) => {
      if (phase === "online") resolve();
      if (phase === "closed") reject(new HearthError(error));
    });
    return promise.finally(unsubscribe);
  }

  /** Calls the listener with each event of a type, or with all for `*`. Returns how to stop. */
  on(type: "*", listener: (event: ClientEvent) => void): () => void;
  on<Type extends ClientEvent["type"]>(
    type: Type,
    listener: (event: EventOf<Type>) => void,
  ): () => void;
  on(type: string, listener: (event: never) => void): () => void {
    return this.#parts.emitter.listen((event) => {
      if (type === "*" || type === event.type) listener(event as never);
    });
  }

  /**
   * All events from now on, until the signal aborts or the client ends. A slow reader loses no
   * change: delivery pauses, for listeners too. A reader that has stopped fails with `overloaded`.
   */
  events({ signal }: { signal?: AbortSignal } = {}): AsyncIterableIterator<ClientEvent> {
    return this.#parts.emitter.read(signal);
  }

  send(conversation: string, payload: MessageContent, options?: SendOptions): Sent {
    return this.enqueue({ conversation, type: "message.send", payload }, options);
  }

  edit(
    conversation: string,
    seq: number,
    content: Omit<MessageContent, "reply_to" | "thread" | "attachments">,
    options?: SendOptions,
  ): Sent {
    const payload = { ...content, seq };
    return this.enqueue({ conversation, type: "message.edit", payload }, options);
  }

  delete(conversation: string, seq: number, options?: SendOptions): Sent {
    return this.enqueue({ conversation, type: "message.delete", payload: { seq } }, options);
  }

  react(
    conversation: string,
    seq: number,
    emoji: string,
    active = true,
    options?: SendOptions,
  ): Sent {
    const payload = { seq, emoji, active };
    return this.enqueue({ conversation, type: "reaction.set", payload }, options);
  }

  /** Queues an operation behind the others of its conversation. It replaces a failed one's id. */
  enqueue(operation: Operation, options?: SendOptions): Sent {
    return this.#parts.sends.enqueue(operation, options?.id);
  }

  /** The entries that wait or have failed, oldest first. `outbox` events tell every change. */
  get outbox(): OutboxEntry[] {
    return this.#parts.sends.outbox.entries;
  }

  /** Queues a failed entry again. Gives nothing when the outbox has no such id. */
  retry(id: string): Sent | undefined {
    const entry = this.#parts.sends.outbox.find(id);
    return entry && this.enqueue(entry, { id });
  }

  /**
   * Takes an entry out of the outbox. False when it is on the wire or gone. An earlier attempt,
   * whose ack was lost, may have arrived all the same.
   */
  discard(id: string): Promise<boolean> {
    return this.#parts.sends.discard(id);
  }

  /**
   * Delivers everything after the cursor; again, if delivery was further. Without this call, a
   * conversation is delivered from its first live event on.
   */
  follow(conversation: string, cursor: Cursor): void {
    this.#parts.syncs.follow(conversation, cursor);
    this.#wake();
  }

  /** Forgets the cursor. Delivery starts again at the next live event. */
  unfollow(conversation: string): void {
    this.#parts.syncs.unfollow(conversation);
    this.#wake();
  }

  /** How far listeners have been told. Keep it with cached messages, for `follow`. */
  cursor(conversation: string): Cursor | undefined {
    return this.#parts.syncs.cursor(conversation);
  }

  conversation(id: string): Conversation {
    return conversationOf(this.http, id);
  }

  /** May be called on every key. It is dropped while offline. */
  typing(conversation: string, active = true): void {
    this.#service.session?.typing(conversation, active);
  }

  /** The user has read all up to `seq`. Only the highest of a second is sent. */
  read(conversation: string, seq: number): void {
    this.#parts.receipts.add(conversation, "read", seq);
    this.#wake();
  }

  /** This device has all up to `seq`. `read` implies it. */
  delivered(conversation: string, seq: number): void {
    this.#parts.receipts.add(conversation, "delivered", seq);
    this.#wake();
  }

  /** How others see this device, over all its sessions. */
  setPresence(choice: PresenceChoice): void {
    this.#parts.presence.set(choice);
    this.#wake();
  }

  /** Brings a `presence` event for each user now, and on every change. At most 1,000 in all. */
  watchPresence(users: readonly string[]): void {
    this.#parts.presence.watch(users);
    this.#wake();
  }

  unwatchPresence(users: readonly string[]): void {
    this.#parts.presence.unwatch(users);
    this.#wake();
  }

  /** Ends the client. Pending acks reject with `closed`; the store keeps their entries. */
  close(): Promise<void> {
    return this.#service.close(CLOSED);
  }

  #wake(): void {
    this.#service.session?.wake();
  }
}
