/**
 * The TypeScript SDK: one user on one device, at whichever edge answers.
 *
 * In the order of a message's way: `client` takes it, `sends` stores it, `core/outbox` schedules
 * it, `service` finds an edge, `session` speaks to it, `core/order` sorts what comes back, and
 * `events` hands that to the program. Everything in `core` is pure: no clock, no I/O.
 */

export { Client } from "./client.ts";
export type { Conversation, Page } from "./conversation.ts";
export type { Cursor } from "./core/order.ts";
export type { Operation, OutboxEntry } from "./core/outbox.ts";
export { type Failure, HearthError } from "./error.ts";
export type { ClientEvent, EventOf, State } from "./events.ts";
export { Http } from "./http.ts";
export type { Bounds, HttpOptions, Options, TokenSource } from "./options.ts";
export { newMessageId, type SendOptions, type Sent } from "./sends.ts";
export { MemoryStore } from "./store/memory.ts";
export type { Store } from "./store.ts";
export type * from "./types.gen.ts";
export { FileUpload, type UploadOptions } from "./upload.ts";
