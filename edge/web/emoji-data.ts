// A Vite plugin that reduces Emojibase to the fields that the page uses, as `virtual:emoji-LOCALE`.

import { createRequire } from "node:module";
import type { Plugin } from "vite";

interface Source {
  emoji: string;
  hexcode: string;
  label: string;
  version: number;
  order: number;
  group?: number;
  tags?: string[];
  tone?: number | number[];
  skins?: Source[];
}

const PREFIX = "virtual:emoji-";
/** The fonts of many supported systems lack newer emoji. */
const VERSION_MAX = 15;
/** The group of skin tone and hair modifiers. */
const COMPONENTS = 2;

const read = (file: string) => createRequire(import.meta.url)(`emojibase-data/${file}.json`);

export const emojiData: Plugin = {
  name: "emoji-data",
  resolveId: (id) => (id.startsWith(PREFIX) ? `\0${id}` : null),
  load: (id) =>
    id.startsWith(`\0${PREFIX}`) ? `export default ${JSON.stringify(rows(id.slice(-2)))}` : null,
};

function rows(locale: string) {
  // The names that Slack and GitHub use.
  const shortcodes = [read("en/shortcodes/iamcal"), read("en/shortcodes/github")];
  return (read(`${locale}/data`) as Source[])
    .filter(({ group = COMPONENTS, version }) => group !== COMPONENTS && version <= VERSION_MAX)
    .sort((a, b) => a.order - b.order)
    .map(({ emoji, group, label, hexcode, tags = [], skins = [] }) => [
      // Reactions are compared in the fully qualified form, which has no redundant selector.
      emoji.replace(/(\p{Emoji_Presentation})\ufe0f/gu, "$1"),
      group,
      label,
      [...new Set(shortcodes.flatMap((names) => names[hexcode] ?? []))],
      tags.filter((tag) => !label.split(" ").includes(tag)).join(" "),
      skins.find(({ tone, version }) => tone === 1 && version <= VERSION_MAX)?.emoji ?? "",
    ]);
}
