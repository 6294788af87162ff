/**
 * The watched users of an HTTP link. Those that fit into the URL of the stream are reported as they
 * change, and the others are looked up with each heartbeat. No I/O.
 */

import { idList } from "../http.ts";
import type { PresencePayload } from "../types.gen.ts";

const LIST_USERS_MAX = 200;
/** Leaves room for a cursor within the 8 KiB to which common proxies limit a URL. */
const LIST_BYTES_MAX = 3_000;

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

/** Splits users into lists that each fit into a URL. */
function split(users: Iterable<string>): string[][] {
  const lists: string[][] = [];
  let bytes = Infinity;
  for (const user of users) {
    const size = encodeURIComponent(`${user},`).length;
    if (bytes + size > LIST_BYTES_MAX || lists.at(-1)?.length === LIST_USERS_MAX) {
      lists.push([]);
      bytes = 0;
    }
    lists.at(-1)?.push(user);
    bytes += size;
  }
  return lists;
}
