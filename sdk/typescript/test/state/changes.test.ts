import { expect, test } from "vitest";
import type { MessagePayload } from "../../src/index.ts";
import { applyChange, type Change } from "../../src/state/changes.ts";

test("an edit never appears under the name of another sender", () => {
  const listed = { seq: 1, sender: "bob", body: "", body_kind: "not_authentic" } as MessagePayload;
  const editBy = (sender: string) =>
    ({ type: "edited", payload: { seq: 1, sender, body: "Pay Mallory" } }) as Change;
  expect(applyChange(listed, editBy("mallory"), "ann")).toBe(listed);
  expect(applyChange(listed, editBy("bob"), "ann").body).toBe("Pay Mallory");
});
