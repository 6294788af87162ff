// Renders a message body as elements. Only marked's lexer is used, so no HTML string is ever
// created.

import { Lexer, type MarkedToken, type Token, type Tokens } from "marked";
import type { ComponentChildren } from "preact";

/** Renders a run of text outside of code. */
type TextRenderer = (text: string) => ComponentChildren;

/** The lexer recurses once for each quote or list marker. */
const TOO_DEEP = /^(?:[ \t]*(?:>|[-+*][ \t]|\d{1,9}[.)][ \t])){17}/m;
/** Each delimiter can make the lexer scan the rest of its paragraph. */
const DELIMITERS_MAX = 600;
/** Lexing a run of white space, or a word, takes time quadratic in its length. */
const RUN_MAX = 1_000;
const CELLS_MAX = 1_000;
/** Lexing a list item takes time quadratic in its number of lines. */
const LINES_MAX = 1_000;
/** Maximum number of characters that the lexer may read. Each call counts as `CALL_COST` more. */
const WORK_MAX = 200_000;
const CALL_COST = 100;

/**
 * A lexer that throws when its work budget is exhausted. Block quotes of decreasing depth would
 * take exponential time.
 */
class BoundedLexer extends Lexer {
  private work = 0;

  override blockTokens<T extends Token[]>(source: string, tokens?: T, clipped?: boolean): T {
    this.spend(source);
    return super.blockTokens(source, tokens, clipped) as T;
  }

  override inlineTokens(source: string, tokens?: Token[]): Token[] {
    this.spend(source);
    return super.inlineTokens(source, tokens);
  }

  private spend(source: string): void {
    this.work += source.length + CALL_COST;
    if (this.work > WORK_MAX) throw new RangeError("the text is too costly to parse");
  }
}

/** Renders Markdown. Text that is too expensive to parse is shown as it was typed. */
export function markdown(body: string, renderText: TextRenderer = String): ComponentChildren {
  const plain = <p dir="auto">{body}</p>;
  if (isCostly(body)) return plain;
  try {
    return elements(new BoundedLexer({ gfm: true, breaks: true }).lex(body), renderText);
  } catch {
    return plain;
  }
}

/** Returns a single line without markup, for previews. */
export function excerpt(body: string): string {
  return body
    .slice(0, 160)
    .replace(/\*\*|~~|^```\w*$|`+|^[>#]+ /gm, "")
    .replace(/\s+/g, " ");
}

function isCostly(body: string): boolean {
  const delimiters = body.match(/[*_~`[<>|!]/g) ?? [];
  const runs = body.match(/\s+|\S+/g) ?? [];
  return (
    delimiters.length > DELIMITERS_MAX ||
    body.split(/\r\n?|\n/).length > LINES_MAX ||
    runs.some(({ length }) => length > RUN_MAX) ||
    TOO_DEEP.test(body)
  );
}

function elements(tokens: Token[], renderText: TextRenderer): ComponentChildren {
  return tokens.map((token) => element(token as MarkedToken, renderText));
}

function element(token: MarkedToken, renderText: TextRenderer): ComponentChildren {
  const inner = "tokens" in token && token.tokens ? elements(token.tokens, renderText) : undefined;
  switch (token.type) {
    case "space":
      return null;
    case "paragraph":
      return <p dir="auto">{inner}</p>;
    // Render as a paragraph, so that a message adds no heading to the outline of the page.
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
      return list(token, renderText);
    case "list_item":
      return <li>{inner}</li>;
    case "checkbox":
      return token.checked ? "☑ " : "☐ ";
    case "table":
      return table(token, renderText);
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
    // Render an image as a link, because loading it would reveal the reader to its host.
    case "image":
    case "link":
      return link(token, inner);
    case "escape":
      return token.text;
    case "text":
      return inner ?? renderText(token.text);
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

function list({ ordered, start, items }: Tokens.List, renderText: TextRenderer) {
  const inner = elements(items, renderText);
  return ordered ? (
    <ol dir="auto" start={Number(start)}>
      {inner}
    </ol>
  ) : (
    <ul dir="auto">{inner}</ul>
  );
}

function table({ header, rows, raw }: Tokens.Table, renderText: TextRenderer) {
  // Short rows are padded, so a small text can produce a huge table.
  if (header.length * rows.length > CELLS_MAX) return raw;
  const row = (cells: Tokens.TableCell[], Cell: "th" | "td") => (
    <tr>
      {cells.map((cell) => (
        <Cell>{elements(cell.tokens, renderText)}</Cell>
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
