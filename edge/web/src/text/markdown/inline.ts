// Pairs the emphasis markers of one line. A marker counts only at the edge of a word, so that
// arithmetic, globs, identifiers and emoticons are shown as typed.

import { isWordEnd, isWordStart, type Token, tokenize, UNSPACED } from "./tokens.ts";

type Style = "em" | "strong" | "del";
export type Inline = Token | { type: "styled"; style: Style; children: Inline[] };

const STYLES: Record<string, Style> = { "*": "em", _: "em", "**": "strong", "~~": "del" };
/** Excludes `__init__`, `*_test.go`, `~/` and rows of asterisks. */
const VALID = /^(?:~~)?(?:_?\*\*_?|\*|\*\*\*|_)?(?:~~)?$/;
/** A nickname such as `_ann_` that addresses someone. */
const ADDRESSEE = /^_\S{1,32}[:,](?:\s|$)/;
/** A command, an option or a path shortly before a marker, which is then part of an argument. */
const COMMAND =
  /\s(?:(?:--?|\/)[a-z][\w/-]*|ls|rm|cp|mv|grep|locate|sudo|apt(?:-\w+|itude)?|dpkg|dnf|git|chmod|chown|rsync|scp|glob)(?: [\w*~./+-]*[\w*/-]){0,2} $/;
/** A word that is followed by a nickname. */
const GREETING = /\s(?:hi|hello|hey|ping|cc),? $/i;

export function parseInline(line: string, names: string[]): Inline[] {
  const nodes: Inline[] = [];
  // Only the latest opener of each marker is kept, which also bounds the nesting.
  const openers = new Map<string, { index: number; depth: number }>();
  let [end, depth] = [0, 0];

  const close = (marker: string): boolean => {
    const [opener, style] = [openers.get(marker), STYLES[marker]];
    // In `*p = (int*) q`, the markers are at different depths of parentheses.
    if (!opener || !style || (style === "em" && opener.depth !== depth)) return false;
    nodes.push({ type: "styled", style, children: nodes.splice(opener.index).slice(1) });
    for (const [other, { index }] of openers) if (index >= opener.index) openers.delete(other);
    return true;
  };

  for (const token of tokenize(line, names)) {
    const start = end;
    end += token.raw.length;
    if (token.type === "text") depth += token.raw.split("(").length - token.raw.split(")").length;
    if (token.type !== "markers" || !VALID.test(token.raw)) {
      nodes.push(token);
      continue;
    }
    const isItalicInside = (openers.get("*")?.index ?? -1) > (openers.get("**")?.index ?? -1);
    const markers = token.raw.match(isItalicInside ? /\*(?=\*\*)|\*\*|~~|./g : /\*\*|~~|./g) ?? [];
    for (const marker of markers) {
      if (canClose(line, start, end, token.raw) && close(marker)) continue;
      if (canOpen(line, start, end, token.raw)) openers.set(marker, { index: nodes.length, depth });
      else openers.delete(marker);
      nodes.push({ type: "text", raw: marker });
    }
  }
  return nodes;
}

function canOpen(line: string, start: number, end: number, markers: string): boolean {
  const [before, after] = [line[start - 1] ?? " ", line.slice(end, end + 2)];
  if (!isWordStart(line, start)) return false;
  if (markers.length > 1) return /^(?!["']\W)[^\s/\\.,;\p{Pe}]/u.test(after);
  // A quoted `"*name*"` is usually a glob.
  if (/["']/.test(before) || UNSPACED.test(before)) return false;
  if (/^\d \*\d/.test(line.slice(Math.max(0, start - 2), end + 1))) return false;
  const context = ` ${line.slice(Math.max(0, start - 40), start)}`;
  if (COMMAND.test(context) || (markers === "_" && GREETING.test(context))) return false;
  if (start === 0 && ADDRESSEE.test(line)) return false;
  return /^["'(]?[\p{L}\p{N}\p{Pi}\p{ExtPict}@`[¿¡„]/u.test(after);
}

function canClose(line: string, start: number, end: number, markers: string): boolean {
  const [before, after] = [line[start - 1] ?? " ", line.slice(end, end + 8)];
  if (/[\s\\\p{Ps}]/u.test(before) || !isWordEnd(line, end)) return false;
  if (markers.length > 1) return true;
  return !/[/=-]/.test(before) && /^(?:\p{P}*(?:\s|$)|[—–，。])/u.test(after);
}
