// A mention is `@` followed by a user id, as a separate word.

const MENTIONS_MAX = 64;

/** Splits a text into alternating plain text and user ids, with the ids at odd indices. */
export function splitMentions(text: string, users: string[]): string[] {
  const ids = users
    .filter((user) => text.includes(`@${user}`))
    .sort((a, b) => b.length - a.length)
    .map((user) => user.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"));
  if (ids.length === 0) return [text];
  return text.split(new RegExp(`(?<![\\p{L}\\p{N}])@(${ids.join("|")})(?![\\p{L}\\p{N}_])`, "u"));
}

export function mentionsIn(text: string, users: string[]): string[] {
  const found = splitMentions(text, users).filter((_, index) => index % 2);
  return [...new Set(found)].slice(0, MENTIONS_MAX);
}

/** Returns the partial mention that ends at the caret, without its `@`. */
export function mentionAt(text: string, caret: number): string | undefined {
  return /(?:^|\s)@(\S{0,128})$/.exec(text.slice(0, caret))?.[1];
}
