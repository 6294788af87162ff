// The virtualized message list. It has the ARIA role `feed` with one tab stop and is never a live
// region, because a screen reader would announce the rows that are mounted during scrolling.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { Virtualizer } from "virtua";
import { isCompact } from "../../model/appearance.ts";
import { inbox } from "../../model/chat.ts";
import { mayTakeFocus } from "../../model/focus.ts";
import { toastOnError } from "../../model/notices.ts";
import type { Row } from "../../model/rows.ts";
import { t } from "../../text/language.ts";
import { Icon } from "../controls/icon.tsx";
import { MessageRow } from "../message/row.tsx";
import type { PaneState } from "./pane.tsx";
import { useScroll } from "./scroll.ts";

/** Estimated height of an unmeasured row. A larger estimate overshoots after a new page loads. */
const ROW_PX = { compact: 26, bubbles: 40 };
const STEPS: Record<string, number> = { ArrowUp: -1, PageUp: -1, ArrowDown: 1, PageDown: 1 };

export function Feed({ pane, rows }: { pane: PaneState; rows: Row[] }) {
  const { timeline } = pane;
  const { viewport, list, shift, premeasured, lastVisibleKey, reveal, handlers } = useScroll(
    pane,
    rows,
  );
  const target = timeline.target.value;
  const [currentKey, setCurrentKey] = useState(() =>
    target.focus ? rows.find(({ message }) => message.seq === target.seq)?.key : undefined,
  );
  const found = rows.findIndex(({ key }) => key === currentKey);
  const current =
    found < 0 ? rows.findLastIndex(({ key }) => !lastVisibleKey || key === lastVisibleKey) : found;

  // A new row is hidden until the list has measured it, and cannot be focused before then.
  const wantsFocus = useRef(Boolean(target.focus));
  const focusCurrent = () => {
    wantsFocus.current &&= mayTakeFocus();
    if (!wantsFocus.current) return;
    const article = viewport.current?.querySelector<HTMLElement>("article[tabindex='0']");
    article?.focus({ preventScroll: true });
    wantsFocus.current = article !== document.activeElement;
    if (viewport.current) requestAnimationFrame(focusCurrent);
  };
  useLayoutEffect(focusCurrent, [currentKey]);

  const onKeyDown = (event: KeyboardEvent) => {
    if (event.altKey) return;
    const step = STEPS[event.key];
    if (step && rows[current + step]) {
      wantsFocus.current = true;
      setCurrentKey(rows[current + step]?.key);
      reveal(current + step);
    } else if (event.key === "Home")
      toastOnError(timeline.jump({ seq: timeline.thread ?? 1, focus: true }));
    else if (event.key === "End") toastOnError(timeline.jump({ focus: true }));
    else return;
    event.preventDefault();
  };

  return (
    <div class="timeline">
      <div
        ref={viewport}
        class="feed"
        role="feed"
        aria-label={timeline.thread ? t.thread : t.messages}
        aria-busy={timeline.loading}
        onKeyDown={onKeyDown}
      >
        <Virtualizer
          ref={list}
          data={rows}
          shift={shift}
          bufferSize={400}
          itemSize={isCompact.value ? ROW_PX.compact : ROW_PX.bubbles}
          keepMounted={found < 0 ? premeasured : [found, ...premeasured]}
          {...handlers}
        >
          {({ key, ...row }: Row, index: number) => (
            <MessageRow
              key={key}
              rowKey={key}
              {...row}
              pane={pane}
              current={index === current}
              last={index === rows.length - 1}
              onFocus={setCurrentKey}
            />
          )}
        </Virtualizer>
      </div>
      {lastVisibleKey && <ToLatest pane={pane} />}
    </div>
  );
}

function ToLatest({ pane: { conversation, timeline } }: { pane: PaneState }) {
  const row = inbox.row(conversation.id);
  const unread = row && !timeline.thread ? row.unread : 0;
  return (
    <button type="button" class="chip to-latest" onClick={() => toastOnError(timeline.jump())}>
      <Icon name="down" />
      {unread > 0 ? t.newMessages(unread) : t.toLatest}
    </button>
  );
}
