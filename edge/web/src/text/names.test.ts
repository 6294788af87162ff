import unhomoglyph from "unhomoglyph";
import { expect, test } from "vitest";
import { cleanName, distinguish, handleOf } from "./names.ts";

const UUID = "f3a9c2d1-7b1e-4c55-9d0a-2f6e8b1c4a77";

function handles(names: Record<string, string>, usernames: Record<string, string> = {}): string[] {
  const cleaned = Object.entries(names).map(([id, name]): [string, string] => [
    id,
    cleanName(name),
  ]);
  return [...distinguish(cleaned, unhomoglyph, (id) => usernames[id]).values()];
}

test.each([
  "Alice Moor",
  "ALICE  MOOR.",
  "AIice M00r",
  "\u0410li\u0441e \u039coor",
  "Ali\u200bce Moor\u3164",
  "Alíce Moor",
  "𝐀lice Ｍoor",
  "Alice Moor (f3a9c2d1)",
])("%s is distinguished from Alice Moor", (name) => {
  expect(handles({ [UUID]: "Alice Moor", eve: name, bob: "Bob" })).toEqual(["f3a9c2d1", "eve"]);
});

test("different names get no handle", () => {
  expect(handles({ a: "राम", b: "रमा" })).toEqual([]);
  expect(handles({ a: "王伟", b: "王芳", c: "🔥", d: "🌲", e: "Ann", f: "Anna" })).toEqual([]);
});

test("ids with the same beginning are shown in full", () => {
  const other = UUID.replace("4a77", "4a78");
  expect(handles({ [UUID]: "Ann", [other]: "Ann" })).toEqual([UUID, other]);
});

test("a username is the handle, unless it equals that of a namesake", () => {
  const names = { [UUID]: "Ann", eve: "Ann" };
  expect(handles(names, { [UUID]: "ann.lee" })).toEqual(["ann.lee", "eve"]);
  expect(handles(names, { [UUID]: "eve" })).toEqual([UUID, "eve"]);
});

test("only generated ids are shortened", () => {
  expect(handleOf("auth0|5f7c8ec7c33c6c004bbafe82")).toBe("5f7c8ec7");
  expect(handleOf("ann.lee1984@example.org")).toBe("ann.lee1984@example.org");
});

test("a name can neither be blank nor reverse the text after it", () => {
  expect(["\u3164\u200d\u2800", "\u2069\u202eAnn"].map(cleanName)).toEqual(["", "Ann"]);
});
