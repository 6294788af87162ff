import { expect, type Page } from "@playwright/test";
import axe from "axe-core";

const WCAG_22_AA = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"];

/** Checks the accessibility of the current view in dark and light mode. */
export async function expectAccessible(page: Page, view: string): Promise<void> {
  // The source is evaluated, because the page's CSP blocks injected scripts.
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  for (const colorScheme of ["dark", "light"] as const) {
    await page.emulateMedia({ colorScheme, reducedMotion: "reduce" });
    const { violations } = await page.evaluate(
      (tags) => (window as unknown as { axe: typeof axe }).axe.run({ runOnly: tags }),
      WCAG_22_AA,
    );
    const found = violations.flatMap(({ id, nodes }) =>
      nodes.map((node) => `${id} at ${node.target}: ${node.failureSummary}`),
    );
    expect(found, `${view}, ${colorScheme}`).toEqual([]);
  }
}
