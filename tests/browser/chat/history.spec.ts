// Real IRC history, read from its end to its start. It also prints its measurements.

import { expect, type Page, type Route } from "@playwright/test";
import { ircLines } from "../support/irc.ts";
import { test } from "./support/stage.ts";
import type { Tab } from "./support/tab.ts";

const MESSAGES = 5_000;
/** Enough authors that none exceeds the per-user burst limit. */
const AUTHORS = 100;

test("scrolling through 5,000 messages never makes the view jump", async ({ chat }) => {
  test.slow();
  const [host, reader] = [chat.user("xia"), chat.user("yann")];
  const authors = Array.from({ length: AUTHORS }, (_, index) => chat.user(`irc-${index}`));
  const id = await host.createGroup("#ubuntu", [reader, ...authors]);
  const lines = ircLines(MESSAGES);
  await Promise.all(
    authors.map(async (author) => {
      for (let sent = 0; sent < MESSAGES / AUTHORS; sent++)
        await author.post(id, lines.shift() ?? "");
    }),
  );

  const tab = await chat.signIn(reader, id);
  const row = (seq: number) => tab.feed.locator(`[aria-posinset="${seq}"]`);
  await expect(row(1), "it opens at the first unread message").toBeInViewport();
  await tab.page.locator(".to-latest").click();
  await expect(row(MESSAGES)).toBeInViewport();
  await expect(row(await host.post(id, "At the end")), "the end sticks").toBeInViewport();
  const heapBefore = await heapMb(tab.page);

  await tab.feed.evaluate((feed) => feed.scrollBy(0, -900));
  const anchorBefore = await anchor(tab);
  await host.post(id, "Out of sight");
  await expect(tab.inboxRow("#ubuntu")).toContainText("Out of sight");
  expect(await anchor(tab), "a new message moves nothing").toEqual(anchorBefore);

  const pages = await scrollToStart(tab);
  // The list may have prefetched a page before the test started intercepting requests.
  expect(pages).toBeGreaterThanOrEqual(MESSAGES / 100 - 2);
  await expect(row(1)).toBeInViewport();
  expect(await tab.feed.getByRole("article").count()).toBeLessThan(60);
  const heapAfter = await heapMb(tab.page);
  expect(heapAfter, "rows that have scrolled by are freed").toBeLessThan(heapBefore + 8);
  console.log(`heap: ${heapBefore} MB, and ${heapAfter} MB after ${pages} more pages`);
});

/**
 * Delays each page until the list stops moving, and compares the anchor before and after it loads.
 */
async function scrollToStart(tab: Tab): Promise<number> {
  const pending: Route[] = [];
  await tab.page.route(/messages\?before=/, (route) => pending.push(route));
  for (let pages = 0; ; pages++) {
    const before = await anchor(tab, { atTop: true });
    if (before.seq === 1) return pages;
    await expect.poll(() => pending.length, { intervals: [20] }).toBeGreaterThan(0);
    for (const route of pending.splice(0)) await route.continue();
    await tab.page.waitForFunction(() => document.querySelector("[role=feed]")?.scrollTop);
    expect(await anchor(tab, { seq: before.seq })).toEqual(before);
  }
}

/**
 * Returns a visible message and its screen position, once the list has not moved for a few frames.
 */
function anchor(tab: Tab, options: { seq?: number; atTop?: boolean } = {}) {
  return tab.feed.evaluate(async (feed, { seq, atTop }) => {
    const box = feed.getBoundingClientRect();
    for (let stableFrames = 0, last = ""; ; ) {
      if (atTop) feed.scrollTo(0, 0);
      await new Promise(requestAnimationFrame);
      const row = seq
        ? feed.querySelector(`[aria-posinset="${seq}"]`)
        : document.elementFromPoint(box.left + 4, box.top + 4)?.closest("article");
      const position = {
        seq: Number(row?.ariaPosInSet),
        top: row?.querySelector(".body")?.getBoundingClientRect().top,
      };
      const current = JSON.stringify([position, feed.scrollTop]);
      stableFrames = current === last && (row || seq) ? stableFrames + 1 : 0;
      last = current;
      if (stableFrames === 4) return position;
    }
  }, options);
}

async function heapMb(page: Page): Promise<number> {
  const devtools = await page.context().newCDPSession(page);
  await devtools.send("HeapProfiler.collectGarbage");
  return Math.round((await devtools.send("Runtime.getHeapUsage")).usedSize / 1e5) / 10;
}
