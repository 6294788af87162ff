// Manages the scroll position of the list. It sticks to the end while the reader is there, and
// otherwise never moves by itself. A page is loaded near either end, and messages that come into
// view are marked as read.

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { VirtualizerHandle } from "virtua";
import { online } from "../../connection/session.ts";
import { inbox } from "../../model/chat.ts";
import { focused, ifAttended, visible } from "../../model/focus.ts";
import type { Row } from "../../model/rows.ts";
import { inBackground } from "../../model/schedule.ts";
import { route } from "../../route.ts";
import type { PaneState } from "./pane.tsx";

const AT_END_PX = 8;
const ROWS_BELOW = 24;
const AWAY_PX = 80;
const PREFETCH_PX = 1_200;
/** Space left above the target of a jump, to show its context. */
const CONTEXT_PX = 72;
/** Delay before messages are marked as read, so that those that only scroll past are not. */
const READ_AFTER_MS = 150;

export function useScroll(pane: PaneState, rows: Row[]) {
  const { timeline } = pane;
  const viewport = useRef<HTMLDivElement>(null);
  const list = useRef<VirtualizerHandle>(null);
  // The key of the last row in view, while the reader is away from the end.
  const [lastVisibleKey, setLastVisibleKey] = useState<string>();
  const state = useRef({
    rows,
    offset: 0,
    stickToEnd: false,
    isScrolling: false,
    timer: 0,
  }).current;

  // virtua requires `shift` in the same render that changes the start of the list.
  const shift = state.rows[0]?.key !== rows[0]?.key;
  state.rows = rows;
  // It then anchors to its end until scrolling stops, so measuring rows below would move the view.
  const [settledKey, setSettledKey] = useState(rows[0]?.key);
  const isShifting = shift || settledKey !== rows[0]?.key;
  const premeasured =
    timeline.loading.value && list.current && !isShifting ? rowsBelow(list.current) : [];

  const check = () => {
    state.timer = 0;
    // In a narrow window a panel may cover the list.
    if (!viewport.current?.checkVisibility({ visibilityProperty: true }) || !list.current) return;
    const distance = distanceToEnd(viewport.current);
    if (distance < AT_END_PX && !timeline.window.value?.hasNewer) state.stickToEnd = true;
    const away = !state.stickToEnd && distance > AWAY_PX;
    setLastVisibleKey(away ? state.rows[lastInView(list.current)]?.key : undefined);
    reportVisibleRange(pane, state.rows, list.current, state.stickToEnd);
  };
  const checkSoon = () => {
    state.timer ||= window.setTimeout(check, READ_AFTER_MS);
  };
  // Only scrolling up detaches from the end, because growing rows also increase the distance to it.
  const onScroll = () => {
    const element = viewport.current;
    if (!element) return;
    if (distanceToEnd(element) >= AT_END_PX && element.scrollTop < state.offset)
      state.stickToEnd = false;
    state.offset = element.scrollTop;
    state.isScrolling = true;
    checkSoon();
  };
  const onScrollEnd = () => {
    state.isScrolling = false;
    setSettledKey(state.rows[0]?.key);
  };
  const onResize = () => {
    const element = viewport.current;
    if (element && state.stickToEnd) {
      element.scrollTop = element.scrollHeight;
      state.offset = element.scrollTop;
    }
    checkSoon();
  };
  const reveal = (index: number) => list.current?.scrollToIndex(index, { align: "nearest" });

  useLayoutEffect(() => {
    const index = targetIndex(pane, rows);
    state.stickToEnd = index < 0;
    if (index >= 0) list.current?.scrollToIndex(index, { offset: -CONTEXT_PX });
    timeline.activity = () => activityOf(viewport.current, state.isScrolling);
    // The list's own height changes only after virtua has rendered what it measured.
    const observer = new ResizeObserver(onResize);
    if (viewport.current?.firstElementChild) observer.observe(viewport.current.firstElementChild);
    return () => observer.disconnect();
  }, []);
  useEffect(checkSoon, [
    rows,
    route.value,
    visible.value,
    focused.value,
    online.value,
    inbox.row(pane.conversation.id),
  ]);

  return {
    viewport,
    list,
    shift,
    premeasured,
    lastVisibleKey,
    reveal,
    handlers: { onScroll, onScrollEnd, onResize },
  };
}

/** Returns the row nearest to the target, which may be a hidden reply, or -1 for the end. */
function targetIndex({ timeline }: PaneState, rows: Row[]): number {
  const { seq } = timeline.target.value;
  if (!seq) return -1;
  const index = rows.findIndex(({ message }) => message.seq >= seq);
  return index < 0 && timeline.window.value?.hasNewer ? rows.length - 1 : index;
}

/** Reports the visible range to the model. */
function reportVisibleRange(
  { conversation, timeline }: PaneState,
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
  const lastVisible = rows.slice(0, lastInView(list) + 1).findLast(({ message }) => message.seq);
  if (lastVisible) ifAttended(() => conversation.markRead(timeline, lastVisible.message.seq));
}

function activityOf(viewport: HTMLElement | null, isScrolling: boolean) {
  // virtua hides a row until it is measured.
  if (viewport?.querySelector(":scope > * > [style*=hidden]")) return "measuring";
  return viewport && isScrolling ? "scrolling" : "idle";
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
