// A message's body as elements. Only marked's lexer runs: no HTML string ever exists.

import { Lexer, type MarkedToken, type Token, type Tokens } from "marked";
import type { ComponentChildren } from "preact";
import { splitMentions } from "./mentions.ts";

/** The lexer recurses once for each quote or list marker. */
const TOO_DEEP = /^(?:[ \t]*(?:>|[-+*][ \t]|\d{1,9}[.)][ \t])){17}/m;
/** Each delimiter can make the lexer scan the rest of its paragraph. */
const DELIMITERS_MAX = 600;
const CELLS_MAX = 1_000;

/** Text that would cost too much to parse is shown as it was typed. */
export function markdown(body: string, mentions: string[] = []): ComponentChildren {
  const plain = <p dir="auto">{body}</p>;
  if (TOO_DEEP.test(body) || (body.match(/[*_~`[<>|]/g)?.length ?? 0) > DELIMITERS_MAX)
    return plain;
  try {
    return elements(Lexer.lex(body, { gfm: true, breaks: true }), mentions);
  } catch {
    return plain;
  }
}

/** One line without markup, for previews. */
export function excerpt(body: string): string {
  return body
    .slice(0, 160)
    .replace(/\*\*|~~|`+|^[>#]+ /gm, "")
    .replace(/\s+/g, " ");
}

function elements(tokens: Token[], mentions: string[]): ComponentChildren {
  return tokens.map((token) => element(token as MarkedToken, mentions));
}

function element(token: MarkedToken, mentions: string[]): ComponentChildren {
  const inner = "tokens" in token && token.tokens ? elements(token.tokens, mentions) : undefined;
  switch (token.type) {
    case "space":
      return null;
    case "paragraph":
      return <p dir="auto">{inner}</p>;
    // A message adds no heading to the outline of the page.
    case "heading":
      return (
        <p dir="auto" class="heading">
          {inner}
        </p>
      );
    case "blockquote":
      return <blockquote dir="auto">{inner}</blockquote>;
    case "code":
      return <pre dir="ltr">{token.text}</pre>;
    case "list":
      return list(token, mentions);
    case "list_item":
      return <li>{inner}</li>;
    case "checkbox":
      return token.checked ? "☑ " : "☐ ";
    case "table":
      return table(token, mentions);
    case "hr":
      return <hr />;
    case "br":
      return <br />;
    case "strong":
      return <strong>{inner}</strong>;
    case "em":
      return <em>{inner}</em>;
    case "del":
      return <del>{inner}</del>;
    case "codespan":
      return <code>{token.text}</code>;
    // An image is a link: loading it would tell its host who reads.
    case "image":
    case "link":
      return link(token, inner);
    case "escape":
      return token.text;
    case "text":
      return inner ?? highlight(token.text, mentions);
    case "def":
    case "html":
      return token.raw;
  }
}

function link({ href, raw, text }: Tokens.Link | Tokens.Image, label: ComponentChildren) {
  if (!/^(https?:\/\/|mailto:)/i.test(href)) return raw;
  return (
    <a href={href} title={href} target="_blank" rel="noopener noreferrer">
      {text.trim() ? label : href}
    </a>
  );
}

function list({ ordered, start, items }: Tokens.List, mentions: string[]) {
  const inner = elements(items, mentions);
  return ordered ? (
    <ol dir="auto" start={Number(start)}>
      {inner}
    </ol>
  ) : (
    <ul dir="auto">{inner}</ul>
  );
}

function table({ header, rows, raw }: Tokens.Table, mentions: string[]) {
  // Short rows are padded, so a small text can make a huge table.
  if (header.length * rows.length > CELLS_MAX) return raw;
  const row = (cells: Tokens.TableCell[], Cell: "th" | "td") => (
    <tr>
      {cells.map((cell) => (
        <Cell>{elements(cell.tokens, mentions)}</Cell>
      ))}
    </tr>
  );
  return (
    <table>
      <thead>{row(header, "th")}</thead>
      <tbody>{rows.map((cells) => row(cells, "td"))}</tbody>
    </table>
  );
}

function highlight(text: string, mentions: string[]) {
  return splitMentions(text, mentions).map((part, index) =>
    index % 2 ? <bdi class="mention">@{part}</bdi> : part,
  );
}
