/** Lists of user IDs in a URL. */

const LIST_USERS_MAX = 200;
/** Leaves room for a cursor within the 8 KiB to which common proxies limit a URL. */
const LIST_BYTES_MAX = 3_000;

/** Returns the value of an `ids` or `watch` parameter, in which a tab stands for a comma. */
export function idList(users: readonly string[]): string {
  return users.map((user) => user.replaceAll(",", "\t")).join();
}

/** Splits users into lists that each fit into a URL. */
export function split(users: Iterable<string>): string[][] {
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
