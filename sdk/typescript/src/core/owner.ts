/** The identity to which the data on a device belongs. No I/O. */

/** Each field is absent until the client has learned it. */
export interface Owner {
  /** The issuer, tenant and subject that the user's token claims. They are known offline. */
  claims?: string;
  /** According to an edge, which alone knows how an issuer's claims map to tenants and users. */
  tenant?: string;
  user?: string;
}

/** Returns whether two owners are the same, or `undefined` if no field of both is known. */
export function isSameOwner(a: Owner = {}, b: Owner = {}): boolean | undefined {
  const known = (["claims", "tenant", "user"] as const).filter((key) => a[key] && b[key]);
  return known[0] && known.every((key) => a[key] === b[key]);
}

/** Like `isSameOwner`, but once an edge has named the user, a new issuer does not lock them out. */
export function isSameUser(stored: Owner | undefined, current: Owner): boolean | undefined {
  return isSameOwner(stored?.user && current.user ? { ...stored, claims: "" } : stored, current);
}

/** Returns the user id and the token's subject, as far as they are known. */
export function idsOf({ user, claims }: Owner = {}): string[] {
  return [user, claims?.split("/").pop()].filter((id): id is string => Boolean(id));
}

/** Returns whether a store's `account` has this user id as a word, plain or percent-encoded. */
export function namesUser(account: string | undefined, user: string): boolean {
  const words = (text: string) => `/${text}/`.replace(/[ -/:@_|]/g, "/");
  const has = (id: string) => words(account ?? "").includes(words(id));
  return has(user) || has(encodeURIComponent(user));
}
