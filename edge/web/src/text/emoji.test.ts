import german from "virtual:emoji-de";
import english from "virtual:emoji-en";
import { expect, test } from "vitest";
import { searchEmoji, TONES, withTone } from "./emoji.ts";

test("every emoji is fully qualified in every skin tone, as the server stores it", () => {
  const all = new Set(english.flatMap((emoji) => TONES.map((tone) => withTone(emoji, tone))));
  const qualified = /^\p{RGI_Emoji}$/v;
  expect(all.size).toBeGreaterThan(3_000);
  expect([...all].filter((text) => !qualified.test(text))).toEqual([]);
});

test("search finds shortcodes and translated names, with exact matches first", () => {
  const first = (query: string) => searchEmoji(german, query)[0]?.[0];
  expect([":heart:", "+1", "Einhorn", "daumen run"].map(first)).toEqual(["❤️", "👍", "🦄", "👎"]);
});
