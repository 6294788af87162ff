/** The public client API. */

import { type Conversation, conversationOf } from "./conversation.ts";
import type { Cursor } from "./core/order.ts";
import type { Operation, OutboxEntry } from "./core/outbox.ts";
import { Presence } from "./core/presence.ts";
import { Receipts } from "./core/receipts.ts";
import { Syncs } from "./core/sync.ts";
import { Emitter } from "./emitter.ts";
import { type Failure, HearthError } from "./error.ts";
import type { ClientEvent, EventOf, Events, State } from "./events.ts";
import { Http } from "./http.ts";
import { type Options, withDefaults } from "./options.ts";
import { newMessageId, type SendOptions, Sends, type Sent } from "./sends.ts";
import { Service } from "./service.ts";
import type { ClientParts } from "./session/receive.ts";
import { guarded } from "./tokens.ts";
import type { MessageContent, PresenceChoice } from "./types.gen.ts";
import { deferred } from "./waiting.ts";

const CLOSED: Failure = { code: "closed", message: "closed by the program" };

/**
 * A client for one user on one device. It connects in the background and keeps retrying until it is
 * closed or permanently rejected. Every method may be called immediately, and while offline.
 */
export class Client {
  /** The HTTP API for groups, members, the inbox and users. Uses this client's edges and tokens. */
  readonly http: Http;
  readonly #parts: ClientParts;
  readonly #service: Service;

  constructor(options: Options) {
    const stop = new AbortController();
    const token = guarded(options.token, stop.signal, (claims) =>
      claims ? this.#parts.sends.identify({ claims }) : this.#parts.sends.onNoToken(),
    );
    // A position stays valid when its user's tokens come from another issuer.
    const owner = { ...options.position?.owner, claims: undefined };
    const settings = withDefaults({ ...options, token, owner });
    const emitter = new Emitter(settings.eventMessages, () => this.#wake());
    this.#parts = {
      settings,
      emitter,
      sends: new Sends(settings, emitter),
      syncs: new Syncs(emitter, settings.catchUpMessages),
      receipts: new Receipts(),
      presence: new Presence(),
    };
    this.http = new Http(settings);
    this.#service = new Service(this.#parts, this.http, stop);
    this.on("outbox", () => this.#wake());
    this.on("rewound", ({ conversation, seq }) => this.#parts.receipts.rewind(conversation, seq));
    if (options.position) this.#parts.syncs.restore(options.position);
    for (const [id, cursor] of Object.entries(options.cursors ?? {})) this.follow(id, cursor);
  }

  /** The current state. It is a new object after every change. */
  get state(): State {
    return this.#parts.emitter.state;
  }

  /**
   * Calls the listener now and after every change of `state`. Returns a function that unsubscribes.
   */
  subscribe(listener: (state: State) => void): () => void {
    listener(this.state);
    return this.on("state", ({ state }) => listener(state));
  }

  /**
   * Resolves when a session is established and the edge has responded to its first request, which
   * determines where delivery starts. Rejects if the client closes first.
   */
  ready(): Promise<void> {
    const { promise, resolve, reject } = deferred();
    const unsubscribe = this.subscribe(({ phase, error = CLOSED }) => {
      if (phase === "online") void this.#parts.syncs.firstResponse.promise.then(resolve);
      if (phase === "closed") reject(new HearthError(error));
    });
    return promise.finally(unsubscribe);
  }

  /**
   * Calls the listener for each event of a type, or for all events with `*`. Returns a function
   * that unsubscribes.
   */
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
   * Iterates over all events from now on, until the signal aborts or the client closes. A slow
   * reader loses no changes, because delivery pauses, for listeners too. A reader that has stopped
   * reading fails with `overloaded`. If the client closes for any reason other than `close`, such
   * as an invalid token, the reader throws that error after the last event.
   */
  events({ signal }: { signal?: AbortSignal } = {}): Events {
    return this.#parts.emitter.read(this.#parts.syncs, signal);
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

  /**
   * Queues an operation after the others in its conversation. It replaces a failed entry with the
   * same id.
   */
  enqueue(operation: Operation, options?: SendOptions): Sent {
    const traceparent = options?.traceparent ?? operation.traceparent;
    const id = options?.id ?? newMessageId(this.#parts.settings.randomBytes);
    return this.#parts.sends.enqueue({ ...operation, traceparent }, id);
  }

  /** The pending and failed entries, oldest first. Every change emits an `outbox` event. */
  get outbox(): OutboxEntry[] {
    return this.#parts.sends.outbox.entries;
  }

  /** Queues a failed entry again. Returns `undefined` if the outbox has no entry with this id. */
  retry(id: string): Sent | undefined {
    const entry = this.#parts.sends.outbox.find(id);
    return entry && this.enqueue(entry, { id });
  }

  /**
   * Removes an entry from the outbox. Resolves to false if the entry is in flight or no longer
   * exists. An earlier attempt whose ack was lost may still have arrived.
   */
  discard(id: string): Promise<boolean> {
    return this.#parts.sends.discard(id);
  }

  /**
   * Delivers all changes after the cursor, including any that were already delivered. Without this
   * call, delivery of a conversation starts at `Options.position`.
   */
  follow(conversation: string, cursor: Cursor): void {
    this.#parts.syncs.follow(conversation, cursor);
    this.#wake();
  }

  /** Discards the cursor. Delivery restarts at the next live event. */
  unfollow(conversation: string): void {
    this.#parts.syncs.unfollow(conversation);
    this.#wake();
  }

  /**
   * Returns the position up to which changes have been delivered. Store it with cached messages to
   * pass to `follow`.
   */
  cursor(conversation: string): Cursor | undefined {
    return this.#parts.syncs.cursor(conversation);
  }

  conversation(id: string): Conversation {
    return conversationOf(this.http, id);
  }

  /**
   * Sends a typing signal. May be called on every keystroke. Signals are dropped while offline.
   * `thread` is the seq of the root, if the user is writing a reply.
   */
  typing(conversation: string, active = true, thread?: number): void {
    this.#service.session?.typing(conversation, active, thread);
  }

  /** Marks all messages up to `seq` as read. Only the highest value in each second is sent. */
  read(conversation: string, seq: number): void {
    this.#parts.receipts.add(conversation, "read", seq);
    this.#wake();
  }

  /** Marks all messages up to `seq` as delivered to this device. `read` implies this. */
  delivered(conversation: string, seq: number): void {
    this.#parts.receipts.add(conversation, "delivered", seq);
    this.#wake();
  }

  /** Sets the presence that others see for this device. It persists across sessions. */
  setPresence(choice: PresenceChoice): void {
    this.#parts.presence.set(choice);
    this.#wake();
  }

  /**
   * Emits a `presence` event for each user now and on every change. At most 1,000 users can be
   * watched.
   */
  watchPresence(users: readonly string[]): void {
    this.#parts.presence.watch(users);
    this.#wake();
  }

  unwatchPresence(users: readonly string[]): void {
    this.#parts.presence.unwatch(users);
    this.#wake();
  }

  /**
   * Call it when a mobile application is no longer visible. The client sends what is in its outbox
   * and disconnects, so that the user appears offline and gets push notifications.
   */
  background(): void {
    this.#service.setBackground(true);
  }

  /** Ends `background`. The client reconnects at once, or checks that its connection still works. */
  foreground(): void {
    this.#service.setBackground(false);
  }

  /** Checks the connection and measures the edges again. A browser's client notices this itself. */
  networkChanged(): void {
    this.#service.onNetworkChange();
  }

  /**
   * Closes the client. Pending acks reject with `closed`, and their entries remain in the store.
   */
  close(): Promise<void> {
    return this.#service.close(CLOSED);
  }

  #wake(): void {
    this.#service.session?.wake();
  }
}
