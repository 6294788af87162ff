/** Matches text that could be read as an address, also with a character that resembles a dot. */
const ADDRESS_LIKE =
  /\S ?[.。ꓸ]\S|\S \. |:\/|@|[a-z][^\p{L}\p{M}\p{ASCII}’][a-z]|\p{Bidi_Control}/iu;

/**
 * Returns the real destination of a link if its text suggests another. An international host name
 * is returned in Punycode, which exposes look-alike letters.
 */
export function hiddenHost(text: string, href: string): string | undefined {
  const { protocol, host, pathname } = new URL(href);
  const real = protocol === "mailto:" ? pathname : host;
  const [named] = text.replace(/^(?:https?:\/\/|mailto:)/i, "").split(/[/?#]/, 1);
  const bare = (name = "") => name.toLowerCase().replace(/^www\./, "");
  if (bare(named) === bare(real) && !/[\s\p{Cf}]/u.test(text)) return undefined;
  return ADDRESS_LIKE.test(text.normalize("NFKC")) ? real : undefined;
}
