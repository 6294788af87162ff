import fc from "fast-check";
import { type ComponentChildren, toChildArray, type VNode } from "preact";
import { expect, test } from "vitest";
import { markdown } from "./markdown.tsx";
import { mentionsIn } from "./mentions.ts";

const HARMLESS =
  /^(a|blockquote|br|code|del|em|hr|li|ol|p|pre|strong|table|tbody|td|th|thead|tr|ul)$/;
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

test("a mention matches a whole id, and the longest match wins", () => {
  const users = ["ann", "ann-lee", "bo", "c++"];
  expect(mentionsIn("@ann-lee, @bob, mail@ann and @c++ @c++", users)).toEqual(["ann-lee", "c++"]);
});

test("bodies that are too expensive to parse stay plain text", () => {
  const decreasingQuotes = Array.from(
    { length: 16 },
    (_, line) => `${">".repeat(16 - line)} a`,
  ).join("\n");
  const table = `${"a|".repeat(299)}\n${"-|".repeat(299)}\n${"a\n".repeat(400)}`;
  for (const body of [decreasingQuotes, table, `- a\r${"a\r".repeat(8_000)}`])
    expect(elements(markdown(body)).map(({ type }) => type)).toEqual(["p"]);
}, 120_000);
