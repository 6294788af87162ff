// Manages the scroll position of the list. It sticks to the end while the reader is there, and
// otherwise never moves by itself. A page is loaded near either end, and messages that come into
// view are marked as read.

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { VirtualizerHandle } from "virtua";
import { online } from "../../connection/session.ts";
import * as inbox from "../../model/inbox.ts";
import { visible } from "../../model/notices.ts";
import type { Row } from "../../model/rows.ts";
import { inBackground } from "../../model/schedule.ts";
import { route } from "../../route.ts";
import type { Place } from "./pane.tsx";

const AT_END_PX = 8;
const ROWS_BELOW = 16;
const AWAY_PX = 80;
const PREFETCH_PX = 1_200;
/** Space left above the target of a jump, to show its context. */
const CONTEXT_PX = 72;
/** Delay before messages are marked as read, so that those that only scroll past are not. */
const READ_AFTER_MS = 150;

export function useScroll(place: Place, rows: Row[]) {
  const { timeline } = place;
  const viewport = useRef<HTMLDivElement>(null);
  const list = useRef<VirtualizerHandle>(null);
  // The key of the last row in view, while the reader is away from the end.
  const [awayAt, setAwayAt] = useState<string>();
  const last = useRef({ rows, offset: 0, sticks: false, scrolls: false, timer: 0 }).current;

  // virtua requires `shift` in the same render that changes the start of the list.
  const shift = last.rows[0]?.key !== rows[0]?.key;
  last.rows = rows;
  const below = timeline.loading.value && list.current && !shift ? rowsBelow(list.current) : [];

  const check = () => {
    last.timer = 0;
    // In a narrow window a panel may cover the list.
    if (!viewport.current?.checkVisibility({ visibilityProperty: true }) || !list.current) return;
    const distance = distanceToEnd(viewport.current);
    if (distance < AT_END_PX && !timeline.window.value?.hasNewer) last.sticks = true;
    const away = !last.sticks && distance > AWAY_PX;
    setAwayAt(away ? last.rows[lastInView(list.current)]?.key : undefined);
    report(place, last.rows, list.current, last.sticks);
  };
  const checkSoon = () => {
    last.timer ||= window.setTimeout(check, READ_AFTER_MS);
  };
  // Only scrolling up detaches from the end, because growing rows also increase the distance to it.
  const onScroll = () => {
    const element = viewport.current;
    if (!element) return;
    if (distanceToEnd(element) >= AT_END_PX && element.scrollTop < last.offset) last.sticks = false;
    last.offset = element.scrollTop;
    last.scrolls = true;
    checkSoon();
  };
  const onScrollEnd = () => {
    last.scrolls = false;
  };
  const onResize = () => {
    const element = viewport.current;
    if (element && last.sticks) {
      element.scrollTop = element.scrollHeight;
      last.offset = element.scrollTop;
    }
    checkSoon();
  };
  const reveal = (index: number) => list.current?.scrollToIndex(index, { align: "nearest" });

  useLayoutEffect(() => {
    const index = rows.findIndex(({ message }) => message.seq === timeline.target.value.seq);
    last.sticks = index < 0;
    if (index >= 0) list.current?.scrollToIndex(index, { offset: -CONTEXT_PX });
    timeline.activity = () => activityOf(viewport.current, last.scrolls);
    // The list's own height changes only after virtua has rendered what it measured.
    const observer = new ResizeObserver(onResize);
    if (viewport.current?.firstElementChild) observer.observe(viewport.current.firstElementChild);
    return () => observer.disconnect();
  }, []);
  useEffect(checkSoon, [
    rows,
    route.value,
    visible.value,
    online.value,
    inbox.row(place.conversation.id),
  ]);

  return {
    viewport,
    list,
    shift,
    below,
    awayAt,
    reveal,
    handlers: { onScroll, onScrollEnd, onResize },
  };
}

/** Reports the visible range to the model. */
function report(
  { conversation, timeline }: Place,
  rows: Row[],
  list: VirtualizerHandle,
  atEnd: boolean,
): void {
  const top = list.scrollOffset;
  const bottom = top + list.viewportSize;
  timeline.position = atEnd
    ? undefined
    : rows[list.findItemIndex(top + CONTEXT_PX)]?.message.seq || undefined;
  if (top < PREFETCH_PX) inBackground(timeline.extend("older"));
  if (list.scrollSize - bottom < PREFETCH_PX) inBackground(timeline.extend("newer"));
  const seen = rows.slice(0, lastInView(list) + 1).findLast(({ message }) => message.seq);
  if (seen && visible.value && !timeline.thread) inbox.markRead(conversation.id, seen.message.seq);
}

function activityOf(viewport: HTMLElement | null, scrolls: boolean) {
  // virtua hides a row until it is measured.
  if (viewport?.querySelector(":scope > * > [style*=hidden]")) return "measuring";
  return viewport && scrolls ? "scrolling" : "idle";
}

/** Returns the rows to measure in advance while a page is loading. See `Timeline.activity`. */
function rowsBelow(list: VirtualizerHandle): number[] {
  const first = lastInView(list) + 1;
  return Array.from({ length: ROWS_BELOW }, (_, index) => first + index);
}

function lastInView(list: VirtualizerHandle): number {
  return list.findItemIndex(list.scrollOffset + list.viewportSize);
}

function distanceToEnd({ scrollHeight, scrollTop, clientHeight }: HTMLElement): number {
  return scrollHeight - scrollTop - clientHeight;
}
