/**
 * The user's chosen presence and the users they watch. Both are resent in every session. No I/O.
 */

import type { PresenceChoice } from "../types.gen.ts";
import type { ClientFrame } from "./frames.ts";

/** Keeps a frame within its size limit, even with the longest ids. */
const USERS_PER_FRAME = 200;

export class Presence {
  readonly #watched = new Set<string>();
  /** Users whose watch status has changed since it was last sent to the edge. */
  readonly #unsent = new Set<string>();
  #choice: PresenceChoice | undefined;
  #sentChoice: PresenceChoice | undefined;

  get choice(): PresenceChoice | undefined {
    return this.#choice;
  }

  set(choice: PresenceChoice): void {
    this.#choice = choice;
  }

  watch(users: Iterable<string>): void {
    for (const user of users) {
      this.#watched.add(user);
      this.#unsent.add(user);
    }
  }

  unwatch(users: Iterable<string>): void {
    for (const user of users) if (this.#watched.delete(user)) this.#unsent.add(user);
  }

  onDisconnect(): void {
    this.#sentChoice = undefined;
    this.watch(this.#watched);
  }

  /**
   * Yields the frames to send. The user's own state goes first, so that an invisible user never
   * appears online.
   */
  *due(): Generator<ClientFrame> {
    const state = this.#choice;
    if (state && state !== this.#sentChoice) yield { type: "presence.set", payload: { state } };
    this.#sentChoice = state;
    for (const watches of [false, true]) {
      const type = watches ? "presence.watch" : "presence.unwatch";
      const users = [...this.#unsent].filter((user) => this.#watched.has(user) === watches);
      while (users.length > 0) {
        yield { type, payload: { user_ids: users.splice(0, USERS_PER_FRAME) } };
      }
    }
    this.#unsent.clear();
  }
}
