/** How the user wants to be seen, and whom they watch. Every session is told again. Pure. */

import type { PresenceChoice } from "../types.gen.ts";
import type { ClientFrame } from "./frames.ts";

/** Keeps a frame within its limit, however long the ids are. */
const USERS_PER_FRAME = 200;

export class Presence {
  readonly #watched = new Set<string>();
  /** Users whose watch has changed since the edge was told. */
  readonly #unsent = new Set<string>();
  #choice: PresenceChoice | undefined;
  #sentChoice: PresenceChoice | undefined;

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

  disconnected(): void {
    this.#sentChoice = undefined;
    this.watch(this.#watched);
  }

  /** The own state goes first, so nobody sees an invisible user come. */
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
