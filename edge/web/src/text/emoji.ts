// Search and skin tones for the emoji data that `emoji-data.ts` generates.

export type Emoji = [
  text: string,
  group: number,
  label: string,
  shortcodes: string[],
  keywords: string,
  /** The variant with the lightest skin tone, or an empty string. */
  light: string,
];

export const TONES = ["", "🏻", "🏼", "🏽", "🏾", "🏿"];

export function withTone([text, , , , , light]: Emoji, tone: string): string {
  return tone && light ? light.replaceAll("🏻", tone) : text;
}

/** Returns the emoji that have a word starting with each word of the query, best matches first. */
export function searchEmoji(all: Emoji[], query: string): Emoji[] {
  const name = query.toLowerCase().replaceAll(":", "").trim();
  const words = name.split(/[\s_]+/);
  const rank = ([, , label, codes]: Emoji) =>
    2 * Number(codes.includes(name) || label.toLowerCase() === name) +
    Number(codes.some((code) => code.startsWith(name)));
  return all
    .filter(([, , label, codes, keywords]) => {
      const text = ` ${label} ${codes.join(" ")} ${keywords}`.toLowerCase().replaceAll("_", " ");
      return words.every((word) => text.includes(` ${word}`));
    })
    .sort((a, b) => rank(b) - rank(a));
}
