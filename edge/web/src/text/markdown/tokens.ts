// Splits one line into tokens in linear time. The `raw` texts of the tokens add up to the line.

export type Token = { raw: string } & (
  | { type: "text" }
  | { type: "markers" }
  | { type: "shortcode" }
  | { type: "mention" }
  | { type: "code"; text: string }
  | { type: "link"; href: string; label?: string }
);

/** Scripts in which a word can end without a space, and their punctuation. */
export const UNSPACED =
  /[\p{sc=Han}\p{sc=Hangul}\p{sc=Thai}\p{sc=Lao}\p{sc=Khmer}\p{sc=Myanmar}\u3000-\u30ff！（），：；？]/u;

const START =
  /[*_~]+|`+|[[@]|(?<![^\s(*]):[\w+-]{1,62}:(?![^\s.,!?)*])|(?<![a-z\d])https?:\/\/|(?<![\w.+@/:-])(?:www\.(?=\w)|[a-z\d][\w.+-]{0,63}@(?:[a-z\d-]{1,63}\.){1,8}[a-z]{2,24}(?![\w:]))/gi;
const LINK =
  /\[((?:[^[\]]|\[[^[\]]*\])+)\]\(((?:https?:\/\/|mailto:)(?:[^\s()]|\([^\s()]*\))+)\)/iy;
const IN_ADDRESS = /[^\s<>"`“”«»、。「」！（），：；？،]/;

/** `names` are the texts that form a mention after an `@`, longest first. */
export function tokenize(line: string, names: string[]): Token[] {
  const tokens: Token[] = [];
  let end = 0;
  START.lastIndex = 0;
  for (let match = START.exec(line); match; match = START.exec(line)) {
    const token = tokenAt(line, match.index, match[0], names);
    if (!token) continue;
    tokens.push({ type: "text", raw: line.slice(end, match.index) }, token);
    end = match.index + token.raw.length;
    START.lastIndex = end;
  }
  return [...tokens, { type: "text", raw: line.slice(end) }];
}

/** Returns whether a character joins its neighbour into one word. */
export function isWordPart(character = ""): boolean {
  return /[\p{L}\p{N}]/u.test(character) && !UNSPACED.test(character);
}

export function isWordStart(line: string, at: number): boolean {
  const before = line[at - 1] ?? " ";
  return /[\s\p{Ps}\p{Pi}"'¿¡—–]/u.test(before) || UNSPACED.test(before);
}

/** Returns whether no word, path or file extension continues at this position. */
export function isWordEnd(line: string, at: number): boolean {
  return !isWordPart(line[at]) && !/^([/\\[(]|\.[\w[])/.test(line.slice(at, at + 2));
}

function tokenAt(line: string, at: number, raw: string, names: string[]): Token | undefined {
  if (/^[*_~]/.test(raw)) return { type: "markers", raw };
  if (raw[0] === ":") return { type: "shortcode", raw };
  if (raw[0] === "`") return code(line, at, raw);
  if (raw === "[") return labelledLink(line, at);
  if (raw === "@") return mention(line, at, names);
  return raw.includes("@") ? { type: "link", raw, href: `mailto:${raw}` } : address(line, at);
}

function code(line: string, at: number, ticks: string): Token | undefined {
  const followsMarkup = /([*_~]|`[/,])$/.test(line.slice(Math.max(0, at - 2), at));
  if (ticks.length > 3 || !(isWordStart(line, at) || followsMarkup)) return;
  // This search ends at the next possible opener, so no part of the line is searched repeatedly.
  const close = line.indexOf(ticks, at + ticks.length);
  const end = close + ticks.length;
  if (close < 0 || line[end] === "`" || isWordPart(line[end])) return;
  const text = line.slice(at + ticks.length, close);
  if (!text.trim() || (ticks === "`" && text !== text.trim())) return;
  return { type: "code", raw: line.slice(at, end), text };
}

function mention(line: string, at: number, names: string[]): Token | undefined {
  if (isWordPart(line[at - 1])) return;
  const name = names.find((name) => {
    if (!line.startsWith(name, at + 1)) return false;
    const after = line.slice(at + 1 + name.length, at + 3 + name.length);
    return !isWordPart(after[0]) && !/^[_./-][a-z\d]/i.test(after);
  });
  return name ? { type: "mention", raw: `@${name}` } : undefined;
}

function labelledLink(line: string, at: number): Token | undefined {
  LINK.lastIndex = at;
  const [raw, label = "", href = ""] = LINK.exec(line) ?? [];
  if (!raw || !/[^\s\p{DI}]/u.test(label) || !URL.canParse(href)) return;
  // A link inside a word could spell a host name together with its neighbours.
  const [before = "", end] = [line[at - 1], at + raw.length];
  if (isWordPart(before) || before === "." || !isWordEnd(line, end)) return;
  if (/[\p{Cf}\u2024]/u.test(before + line.charAt(end))) return;
  return { type: "link", raw, href, label };
}

/** Reads a bare address, without the punctuation of the sentence around it. */
function address(line: string, at: number): Token {
  let end = at;
  for (let depth = 0; IN_ADDRESS.test(line.charAt(end)); end++) {
    if ("([".includes(line.charAt(end))) depth++;
    if (")]".includes(line.charAt(end)) && depth-- === 0) break;
  }
  while (/[.,:;!?'*~…]/.test(line.charAt(end - 1))) end--;
  // An address can end in an underscore, unless that closes italic text.
  if (line[end - 1] === "_" && /(?:^|\s)_[^_]*$/.test(line.slice(Math.max(0, at - 200), at))) end--;
  const raw = line.slice(at, end);
  const href = /^www/i.test(raw) ? `https://${raw}` : raw;
  return URL.canParse(href) ? { type: "link", raw, href } : { type: "text", raw };
}
