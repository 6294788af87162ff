import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import fc from "fast-check";
import { type ComponentChildren, toChildArray, type VNode } from "preact";
import { expect, test } from "vitest";
import { closeFence } from "./markdown/blocks.ts";
import { plainText } from "./markdown/plain.ts";
import { markdown } from "./markdown.tsx";

const HARMLESS =
  /^(a|bdi|blockquote|code|del|em|li|ol|p|pre|strong|table|tbody|td|th|thead|tr|ul)$/;
const PIECES =
  "\n,\n\n, ,> ,- ,1. ,# ,*,_,`,|,[a](,![a](,),[a]: ,[a],<,>,<img src=x>,javascript:x,https://a.b,&#106;";

function elements(tree: ComponentChildren): VNode<{ href?: string }>[] {
  return toChildArray(tree).flatMap((node) =>
    typeof node === "object" ? [node, ...elements(node.props.children)] : [],
  );
}

test("any text yields only harmless elements and links", () => {
  const bodies = fc.string({ unit: fc.constantFrom(...PIECES.split(",")), size: "medium" });
  const harmless = fc.property(bodies, (body) => {
    for (const { type, props } of elements(markdown(body))) {
      expect(type).toMatch(HARMLESS);
      if (type === "a") expect(props.href).toMatch(/^(https?|mailto):/);
    }
  });
  fc.assert(harmless, { numRuns: 500, seed: Number(process.env.HEARTH_SEED ?? 1) });
}, 120_000);

test("quotes nest up to 16 levels, and deeper ones stay plain text", () => {
  const depth = (markers: number) =>
    elements(markdown(`${"> ".repeat(markers)}x`)).filter(({ type }) => type === "blockquote")
      .length;
  expect([depth(16), depth(17)]).toEqual([16, 0]);
});

/** Returns the text of a tree, optionally with the tags of its elements other than paragraphs. */
function print(tree: ComponentChildren, tags = false): string {
  const parts = toChildArray(tree).map((node) => {
    if (typeof node !== "object") return node;
    const inner = print(node.props.children, tags);
    return tags && node.type !== "p" ? `<${node.type}>${inner}</>` : inner;
  });
  return parts.join("");
}

const preview = (body: string) =>
  plainText(body, { names: [], mention: String, shortcode: String });

test.each([
  "2*3*4",
  "2 * 3 * 4",
  "2 *3* 4",
  "ls *draft*",
  "rm a.txt *draft* *old*",
  "apt-get remove *nvidia*",
  "chmod +x *run*",
  "Hi _ann_!",
  "find . -name *core*",
  "2**3 + 4**5",
  "(a)*(b)*(c)",
  "__init__.py",
  "call __init__ first",
  "snake_case_name",
  "_private_name_",
  "_ann_: hello",
  "rm *.o lib*",
  "ls **/*.js src/**",
  "*_test.go or test_*",
  'find -name "*core*"',
  "ls *draft*.txt",
  "use '*' or '*'",
  "f(*args, **kwargs)",
  "int *p = (int*) q;",
  "*/5 * * * *",
  "/* note */",
  "s**c**am",
  "f*** this s***",
  "~/a ~/b ~5~",
  "\\\\server\\share\\*",
  "¯\\_(ツ)_/¯",
  "-_- ^_^ *_*",
  "\\*starred\\*",
  "it`s Ann`s",
  "see `one' or `two'",
  "image-`date`",
  "&amp; &#106; <b>",
  "[a]: b",
  "table[0](1)",
  "[bank](https://evil.example).example",
  "[bank](https://evil.example)\u200b.example",
  "# make install",
  "#general",
  ">_<",
  ">>> 1 + 1",
  ">",
  "- 5",
  "* waves",
  "+ 1",
  "1984. What a year",
  "---",
  "***",
  "title\n===",
  "- old\n+ new",
  "# comment\nkey = 1",
  "    indented",
  "```\nnever closed",
  "a | b\n-|-\n1 | 2 | 3",
  "https://a.example/_b_/*c*/__d__",
])("%j is shown as typed, also in a preview", (body) => {
  expect(print(markdown(body))).toBe(body);
  expect(preview(body)).toBe(body.replace(/\s+/g, " ").trim());
});

test.each([
  [
    "**a**, *b c*, (_d_) ~~e~~ `*f*`.",
    "<strong>a</>, <em>b c</>, (<em>d</>) <del>e</> <code>*f*</>.",
  ],
  ["***a*** **b *c***", "<strong><em>a</></> <strong>b <em>c</></>"],
  [
    "**`a`** **_b_** **Note:** **2*3**",
    "<strong><code>a</></> <strong><em>b</></> <strong>Note:</> <strong>2*3</>",
  ],
  ["这是**重点**内容 **مهم**", "这是<strong>重点</>内容 <strong>مهم</>"],
  ["3. a\n7) b", "<ol><li>3. a</><li>7) b</></>"],
  ["- a\n- b\nc", "<ul><li>a</><li>b</></>c"],
  ["```SELECT\n1```", "<pre>SELECT\n1</>"],
  ["_see https://a.b/c_ https://a.b/d_", "<em>see <a>https://a.b/c</></> <a>https://a.b/d_</>"],
  ["> a\nb", "<blockquote>a</>b"],
  ["```js\n*a*\n\nb\n```", "<pre>*a*\n\nb</>"],
  ["```let a\nb```", "<pre>let a\nb</>"],
  ["a|b\n-|-\n1|2", "<table><thead><tr><th>a</><th>b</></></><tbody><tr><td>1</><td>2</></></></>"],
  ["**[[FIRING:3] Disk](https://a.example/(b))**", "<strong><a>[FIRING:3] Disk</></>"],
  [
    "(https://a.example/b_(c)), www.a.example.",
    "(<a>https://a.example/b_(c)</>), <a>www.a.example</>.",
  ],
  ["ann@a.example, git@a.example:b", "<a>ann@a.example</>, git@a.example:b"],
])("%j is formatted", (body, expected) => {
  expect(print(markdown(body), true)).toBe(expected);
});

test.each([
  ["[bank.example](https://evil.example)", "(evil.example)"],
  ["[log in at **bank.example** now](https://evil.example)", "(evil.example)"],
  ["[bank\u2024example](https://evil.example)", "(evil.example)"],
  ["[bank\u00b7example](https://evil.example)", "(evil.example)"],
  ["[bank.example](https://bank.example.evil.example)", "(bank.example.evil.example)"],
  ["[evil.example/\u202eelpmaxe.knab](https://evil.example)", "(evil.example)"],
  ["[ann@bank.example](mailto:eve@evil.example)", "(eve@evil.example)"],
  ["https://bank.example@evil.example/", "(evil.example)"],
  ["https://b\u0430nk.example/", "(xn--bnk-6cd.example)"],
  ["[Bank.example/help](https://www.bank.example/faq)", ""],
  ["[the manual](https://docs.example)", ""],
  ["http://a.example:8080/@ann", ""],
])("the link %j is followed by %j", (body, host) => {
  expect(print(elements(markdown(body)).filter(({ type }) => type === "bdi"))).toBe(host);
});

test("the preview of a truncated code block has no fence", () => {
  expect(["```\na", "```\na\n```", "a"].map(closeFence).map(preview)).toEqual(["a", "a", "a"]);
});

test("formatting never removes or reorders letters and digits", () => {
  const unit = fc.constantFrom(
    ..."a,b,7,\n,\n\n, ,> ,- ,3. ,# ,*,**,_,~~,`,```,|,-|-,\\,[,](,)".split(","),
  );
  const letters = (text: string) => text.replace(/[\W_]/g, "");
  const lossless = fc.property(fc.string({ unit, size: "medium" }), (body) => {
    expect(letters(preview(body))).toBe(letters(body));
  });
  fc.assert(lossless, { numRuns: 1_000, seed: Number(process.env.HEARTH_SEED ?? 1) });
});

// At 16 times the size of the largest message, a quadratic parser would exceed the test's timeout.
test("hostile bodies are parsed without a size limit", () => {
  for (const unit of ["*a _b [", "[a](http://[", "`a ", " ", ")", "a.", "a@", "> ", "```a\n"]) {
    const body = `x${unit.repeat(2 ** 18 / unit.length)}x`;
    expect(print(markdown(body)) === body, unit).toBe(true);
  }
});

const LOGS = process.env.HEARTH_IRC_LOGS ?? "";

test.skipIf(!LOGS)("the logs in HEARTH_IRC_LOGS lose only markers around whole words", () => {
  const bodies = readdirSync(LOGS)
    .filter((name) => name.endsWith(".raw.txt"))
    .flatMap((name) => readFileSync(join(LOGS, name), "utf8").split("\n"))
    .flatMap((line) => /^\[[\d:]+\] <[^>]+> (.*\S)/.exec(line)?.[1] ?? []);
  const compact = (text: string) => text.replace(/\s/g, "");
  const formatted = (body: string) =>
    body
      .replace(/(?<![^\s(])(?:([*_])(\w[^*_]*)(?<! )\1|`([^`']+)`)(?![^\s).,!?])/g, "$2$3")
      .replace(/^> /, "");
  const changed = bodies.filter((body) => compact(print(markdown(body))) !== compact(body));
  const damaged = bodies.filter((body) =>
    [print(markdown(body)), preview(body)].some(
      (shown) => ![body, formatted(body)].map(compact).includes(compact(shown)),
    ),
  );
  console.log(`${bodies.length} messages, ${changed.length} changed, ${damaged.length} damaged`);
  expect(bodies.length).toBeGreaterThan(0);
  expect(damaged).toEqual([]);
});
