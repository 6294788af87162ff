// Renders a message body as one line of text, for previews, quotes and notifications.

import { type Block, parseBlocks } from "./blocks.ts";
import { type Inline, parseInline } from "./inline.ts";
import { isWordPart } from "./tokens.ts";

/** Renders the parts of a message that depend on data outside of it. */
export interface Lookups<Output> {
  /** The texts that form a mention after an `@`, longest first. */
  names: string[];
  mention(name: string): Output;
  shortcode(raw: string): string;
}

export function plainText(body: string, lookups: Lookups<string>): string {
  const line = (text: string) => inlineText(parseInline(text, lookups.names), lookups);
  const lines = (block: Block): string[] => {
    switch (block.type) {
      case "paragraph":
      case "heading":
        return block.text.split("\n").map(line);
      case "quote":
        return [">", ...block.blocks.flatMap(lines)];
      case "list":
        return block.items.map(({ text }) => (block.isNumbered ? "" : "• ") + line(text));
      case "table":
        return block.rows.map((cells) => cells.map(line).join(" | "));
      case "code":
        return [block.language, block.text];
    }
  };
  return parseBlocks(body).flatMap(lines).join(" ").replace(/\s+/g, " ").trim();
}

export function inlineText(nodes: Inline[], lookups?: Lookups<string>): string {
  const text = (node: Inline): string => {
    switch (node.type) {
      case "styled": {
        const inner = inlineText(node.children, lookups);
        // Without its markers, struck-out text would read as a statement.
        return node.style === "del" ? `~~${inner}~~` : inner;
      }
      case "code":
        return node.text;
      case "link":
        return node.label ? inlineText(parseInline(node.label, []), lookups) : node.raw;
      case "mention":
        return lookups?.mention(node.raw.slice(1)) ?? node.raw;
      case "shortcode":
        return lookups?.shortcode(node.raw) ?? node.raw;
      case "text":
      case "markers":
        return node.raw;
    }
  };
  return nodes.map(text).join("");
}

/** Splits a text so that the terms are at the odd indices, wherever they are whole words. */
export function splitAtTerms(text: string, terms: string[]): string[] {
  const longestFirst = terms.toSorted((a, b) => b.length - a.length);
  const isEdge = (at: number) => !isWordPart(text[at - 1]) || !isWordPart(text[at]);
  const parts: string[] = [];
  let end = 0;
  for (let at = 0; at < text.length; at++) {
    const term = longestFirst.find((it) => text.startsWith(it, at) && isEdge(at + it.length));
    if (!term || at < end || !isEdge(at)) continue;
    parts.push(text.slice(end, at), term);
    end = at + term.length;
  }
  return [...parts, text.slice(end)];
}
