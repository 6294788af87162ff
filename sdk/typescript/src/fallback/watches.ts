/**
 * The watched users of an HTTP link. Those that fit into the URL of the stream are reported as they
 * change, and the others are looked up with each heartbeat. No I/O.
 */

import { idList, split } from "../http/ids.ts";
import type { PresencePayload } from "../types.gen.ts";

export class Watches {
  readonly #users = new Set<string>();
  readonly #reported = new Map<string, PresencePayload>();

  /** Adds or removes users. Returns the known states of the added ones. */
  change(users: string[], isWatched: boolean): PresencePayload[] {
    for (const user of users) {
      if (isWatched) this.#users.add(user);
      else for (const all of [this.#users, this.#reported]) all.delete(user);
    }
    return users.flatMap((user) => this.#reported.get(user) ?? []);
  }

  /** Records a state, and returns whether it is new. Every request repeats all states. */
  record(presence: PresencePayload): boolean {
    const last = this.#reported.get(presence.user_id);
    this.#reported.set(presence.user_id, presence);
    return last?.state !== presence.state || last.last_seen_ms !== presence.last_seen_ms;
  }

  /** Splits users into query values. By default, the first value is that of the stream. */
  lists(users: Iterable<string> = this.#users): string[] {
    return split(users).map(idList);
  }

  /** Returns the query values for those of `users` that need a first lookup. */
  unreported(users: string[]): string[] {
    const unstreamed = new Set(split(this.#users).slice(1).flat());
    return this.lists(users.filter((user) => unstreamed.has(user) && !this.#reported.has(user)));
  }
}
