// Compares display names by appearance, and shortens the ids that identity providers generate.

const HANDLE_CHARS = 8;
/** Invisible characters, except the joiners and selectors that scripts and emoji need. */
const INVISIBLE = /[\p{Default_Ignorable_Code_Point}--[\p{Join_Control}\p{Variation_Selector}]]/gv;
/** Excludes the marks of scripts such as Devanagari and Thai, which are vowels. */
const ACCENTS = /\p{sc=Inherited}|(?<=[\p{ASCII}\p{sc=Cyrl}\p{sc=Grek}\p{sc=Hebr}]\p{M}*)\p{M}/gu;

/** Returns whether an id looks generated, like a UUID, and so means nothing to a reader. */
export function isOpaque(id: string): boolean {
  return /^(?=.*\d)[^\s@]{18,}$/.test(id);
}

export function handleOf(id: string): string {
  return isOpaque(id) ? id.replace(/^(.*[|:]|acc_)(?=.{8})/, "").slice(0, HANDLE_CHARS) : id;
}

/** Removes padding and direction overrides. Returns an empty string if nothing is visible. */
export function cleanName(name: string): string {
  const clean = name
    .replace(INVISIBLE, "")
    .replace(/[\s\u2800]+/g, " ")
    .trim();
  return /[^\s\p{M}\p{C}]/u.test(clean) ? clean : "";
}

export function foldName(name: string): string {
  return name.normalize("NFKD").replace(ACCENTS, "").toLowerCase();
}

/**
 * Returns a key that look-alike names share, based on the skeleton of UTS #39. `unconfuse` maps
 * characters outside ASCII. A suffix in parentheses is ignored, because it can imitate a handle.
 */
export function skeleton(name: string, unconfuse: (text: string) => string): string {
  const key = foldName(unconfuse(name.normalize("NFKD")))
    .replace(/(?<=.)\(.*/, "")
    .replace(/[i1|]/g, "l")
    .replaceAll("0", "o")
    .replaceAll("m", "rn")
    .replace(/[^\p{L}\p{M}\p{N}]/gu, "");
  return key || name;
}

/** Returns a distinct handle for each user whose name looks like that of another. */
export function distinguish(
  names: [user: string, name: string][],
  unconfuse: (text: string) => string,
  usernameOf: (user: string) => string | null | undefined,
): Map<string, string> {
  const handles = new Map<string, string>();
  for (const alike of groupBy(names, ([, name]) => skeleton(name, unconfuse)).values()) {
    if (alike.length < 2) continue;
    for (const [handle, users] of groupBy(alike, ([user]) => usernameOf(user) ?? handleOf(user)))
      for (const [user] of users) handles.set(user, users.length > 1 ? user : handle);
  }
  return handles;
}

/** `Map.groupBy`, which Node 20 lacks. */
function groupBy<T>(items: T[], keyOf: (item: T) => string): Map<string, T[]> {
  const groups = new Map<string, T[]>();
  for (const item of items) {
    const key = keyOf(item);
    if (groups.has(key)) groups.get(key)?.push(item);
    else groups.set(key, [item]);
  }
  return groups;
}
