import { expect, test } from "vitest";
import { parseQuery, startsName, withName } from "./search-query.ts";

test.each([
  ['lamp From:@ann in:"Night watch"', "lamp", ["from ann", "in Night watch"]],
  ["in:#ops from:“Ann L", "", ["in ops", "from Ann L"]],
  ['"mail from:ann" plugin:x', '"mail from:ann" plugin:x', []],
  ["from:bot:ci red", "red", ["from bot:ci"]],
])("%s is split into words and filters", (text, words, filters) => {
  const parsed = parseQuery(text);
  expect(parsed.words).toBe(words);
  expect(parsed.filters.map(({ kind, name }) => `${kind} ${name}`)).toEqual(filters);
});

test("a chosen name replaces only its filter", () => {
  const text = "red from:a lamp";
  const replaced = parseQuery(text).filters.map((it) => withName(text, it, 'Ann "Al" Lee'));
  expect(replaced).toEqual(['red from:"Ann Al Lee" lamp']);
});

test("a name is matched at word starts, without case and accents", () => {
  const typed = ["", "luk", "isik", "lukasz i", "kasz"];
  expect(typed.filter((it) => startsName("Łukasz Işık", it))).toEqual(typed.slice(0, 4));
});
