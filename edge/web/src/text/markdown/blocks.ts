// The block structure of the chat dialect of Markdown, which docs/guides/web-client.md describes.
// A CommonMark parser does not fit, because it drops characters from ordinary chat messages.

export type Block =
  | { type: "paragraph" | "heading"; text: string }
  | { type: "quote"; blocks: Block[] }
  | { type: "list"; isNumbered: boolean; items: { indent: number; text: string }[] }
  | { type: "table"; rows: string[][] }
  | Code;

interface Code {
  type: "code";
  raw: string;
  language: string;
  text: string;
}

const FENCE = /^ {0,3}(`{3,9})[^`]*$/;
const QUOTE = /^>(?: |$)/;
const TOO_DEEP = /^(?:> ){17}/;
const BULLET = /^ {0,12}[-*] (?=[^\s*-]|\*+[^\s*])/;
const NUMBERED = /^ {0,12}(?=\d{1,9}[.)] +\S)/;
/** A single `#` is more often a comment or a shell prompt. */
const HEADING = /^#{2,6} (?=[^\s#])/;
const CELLS_MAX = 1_000;

/** Splits a body into lines, and joins the lines of each closed code fence. */
export function splitFences(body: string): (string | Code)[] {
  const parts: (string | Code)[] = [];
  let open: { index: number; fence: string } | undefined;
  for (const line of body.split(/\r\n?|\n/)) {
    parts.push(line);
    if (!open) {
      const fence = FENCE.exec(line)?.[1];
      if (fence) open = { index: parts.length - 1, fence };
    } else if (line.trimEnd().endsWith(open.fence)) {
      parts.push(codeBlock(parts.splice(open.index).join("\n"), open.fence));
      open = undefined;
    }
  }
  return parts;
}

/** Closes the code fence that a truncated text leaves open, if any. */
export function closeFence(truncated: string): string {
  const closed = `${truncated}\n\`\`\``;
  return typeof splitFences(closed).at(-1) === "string" ? truncated : closed;
}

/** Returns whether a text ends inside a code block. */
export function endsInFence(text: string): boolean {
  return splitFences(text).some((part) => typeof part === "string" && FENCE.test(part));
}

export function parseBlocks(body: string): Block[] {
  const blocks: Block[] = [];
  const parts = splitFences(body);
  // A single line such as "- 5 degrees" is not a list, and neither is a diff.
  const hasLists =
    parts.length > 1 && !parts.some((part) => typeof part === "string" && /^\+\s/.test(part));
  let lines: string[] = [];
  for (const [index, part] of [...parts, ""].entries()) {
    if (typeof part === "string" && part.trim()) {
      lines.push(part);
      continue;
    }
    // A heading is a paragraph of its own, with more text after it.
    if (lines.length === 1 && index < parts.length - 1 && HEADING.test(lines.join()))
      blocks.push({ type: "heading", text: lines.join().replace(HEADING, "") });
    else blocks.push(...section(lines, hasLists));
    if (typeof part !== "string") blocks.push(part);
    lines = [];
  }
  return blocks;
}

function codeBlock(raw: string, fence: string): Code {
  const inner = raw.trim().slice(fence.length, -fence.length);
  // If the code touches its closing fence, as is usual in Slack, its first word is code too.
  const firstLine = /\n {0,3}$/.test(inner) ? /^ ?([\w+#.-]{0,20}) {0,8}\n(?=.)/s : /^\n/;
  const [header = "", language = ""] = firstLine.exec(inner) ?? [];
  const text = inner.slice(header.length).replace(/\n {0,3}$/, "");
  return { type: "code", raw, language, text };
}

/** Parses consecutive lines that are not blank. */
function section(lines: string[], hasLists: boolean): Block[] {
  const patterns = hasLists ? [QUOTE, BULLET, NUMBERED] : [QUOTE];
  const runs: { prefix?: RegExp; lines: string[] }[] = [];
  for (const line of lines) {
    const prefix = TOO_DEEP.test(line) ? undefined : patterns.find((it) => it.test(line));
    const last = runs.at(-1);
    if (last && last.prefix === prefix) last.lines.push(line);
    else runs.push({ prefix, lines: [line] });
  }
  return runs.flatMap(({ prefix, lines }): Block[] => {
    if (!prefix) return withTable(lines);
    const items = lines.map((it) => ({ indent: it.search(/\S/), text: it.replace(prefix, "") }));
    if (prefix !== QUOTE) return [{ type: "list", isNumbered: prefix === NUMBERED, items }];
    const blocks = parseBlocks(items.map(({ text }) => text).join("\n"));
    return blocks.length > 0 ? [{ type: "quote", blocks }] : paragraph(lines);
  });
}

/** A table ends at the first row with another number of cells, so that no cell is dropped. */
function withTable(lines: string[]): Block[] {
  const cells = lines.map(cellsOf);
  const rule = cells.findIndex((row) => row.length > 1 && row.every((it) => /^:?-+:?$/.test(it)));
  const header = cells[rule - 1];
  if (!header) return paragraph(lines);
  let end = rule;
  while (cells[end]?.length === header.length && (end - rule) * header.length < CELLS_MAX) end++;
  if (end < rule + 2) return paragraph(lines);
  return [
    ...paragraph(lines.slice(0, rule - 1)),
    { type: "table", rows: [header, ...cells.slice(rule + 1, end)] },
    ...paragraph(lines.slice(end)),
  ];
}

function cellsOf(line: string): string[] {
  const inner = line.trim().replace(/^\||\|$/g, "");
  return inner.split("|").map((cell) => cell.trim());
}

function paragraph(lines: string[]): Block[] {
  return lines.length > 0 ? [{ type: "paragraph", text: lines.join("\n") }] : [];
}
