// The `from:` and `in:` filters of the search field. A name with spaces is quoted.

export interface Filter {
  kind: "from" | "in";
  name: string;
  start: number;
  end: number;
}

/** Also matches phrases, so that a filter inside one stays text. */
const TOKEN = /(?<!\S)(from|in):[@#]?(?:["“”„]([^"“”„]*)["“”„]?|(\S*))|["“”„][^"“”„]*["“”„]?/gi;

export function parseQuery(text: string): { words: string; filters: Filter[] } {
  const filters: Filter[] = [];
  const words = text.replace(TOKEN, (token, kind, quoted, bare, start) => {
    if (!kind) return token;
    filters.push({
      kind: kind.toLowerCase(),
      name: quoted ?? bare,
      start,
      end: start + token.length,
    });
    return "";
  });
  return { words: words.trim(), filters };
}

/** Returns the text with the name in `filter` replaced. */
export function withName(text: string, { kind, start, end }: Filter, name: string): string {
  return `${text.slice(0, start)}${kind}:"${unquoted(name)}" ${text.slice(end).trimStart()}`;
}

/** Makes the last word a prefix if it is short or ends in a digit, which the server does not do. */
export function widened(words: string): string | undefined {
  if (/(?:^|\s)\p{LC}{2}$|\S\d$/u.test(words)) return `${words}*`;
  // One letter is too short for a prefix.
  return /^(.+\s)\p{LC}$/u.exec(words)?.[1];
}

export const unquoted = (name: string): string => name.replace(/["“”„]/g, "");

/** The root collation ignores case, accents and strokes, whatever the user's language is. */
const { compare } = new Intl.Collator("en", { sensitivity: "base" });

export function isSameName(name: string, typed: string): boolean {
  return compare(name.toUpperCase(), typed.toUpperCase()) === 0;
}

/** Returns whether `typed` occurs at the start of one of the name's words. */
export function startsName(name: string, typed: string): boolean {
  const starts = [...name.matchAll(/^|(?<![\p{L}\p{N}])./gu)];
  return starts.some(({ index }) => isSameName(name.slice(index, index + typed.length), typed));
}
