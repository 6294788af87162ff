// The parts that the lists of threads, mentions, groups and people share.

import { Pages, type ReadPage } from "@hearth/client/state";
import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { online } from "../../connection/session.ts";
import { autoFocus } from "../../model/focus.ts";
import { errorText } from "../../model/notices.ts";
import { type ListName, navigate, paths } from "../../route.ts";
import { t } from "../../text/language.ts";
import { IconButton } from "../controls/icon.tsx";
import "./lists.css";

/** Each message in a list costs a request. */
export const MESSAGES_PAGE = 20;

interface FrameProps {
  name: ListName;
  action?: ComponentChildren;
  children: ComponentChildren;
}

export function Frame({ name, action, children }: FrameProps) {
  const ref = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    // On a touch screen, the keyboard would cover the list.
    const field = !matchMedia("(pointer: coarse)").matches && ref.current?.querySelector("input");
    autoFocus(field || ref.current);
  }, []);
  return (
    <section ref={ref} class="pane listing" aria-label={t.lists[name]} tabIndex={-1}>
      <header>
        <IconButton
          icon="back"
          class="narrow-only"
          label={t.back}
          onClick={() => navigate(paths.home)}
        />
        <h2 class="lines">{t.lists[name]}</h2>
        {action}
      </header>
      <div>{children}</div>
    </section>
  );
}

/** Loads a list, and starts over when the query changes. */
export function usePages<T>(read: ReadPage<T>, keyOf: (item: T) => string, query?: string) {
  const pages = useMemo(() => new Pages(read, keyOf), [query]);
  useEffect(() => void pages.reload(), [pages, online.value]);
  return pages;
}

interface ItemsProps<T> {
  pages: Pages<T>;
  empty: string;
  /** Reveals the loaded items in steps of this size. */
  step?: number;
  filter?(item: T): boolean;
  children(item: T): ComponentChildren;
}

export function Items<T>({ pages, empty, step = Infinity, filter, children }: ItemsProps<T>) {
  const [limit, setLimit] = useState(step);
  const { items, next, error } = pages.state.value;
  const all = items?.filter(filter ?? Boolean) ?? [];
  const showMore = () => {
    setLimit(limit + step);
    if (all.length <= limit) void pages.extend();
  };
  return (
    <div class="stack">
      <ul class="results">{all.slice(0, limit).map(children)}</ul>
      {Boolean(error) && (
        <p class="setting error" role="alert">
          {errorText(error)}
          <button type="button" class="chip" onClick={() => pages.reload()}>
            {t.retry}
          </button>
        </p>
      )}
      {(next || all.length > limit) && (
        <button type="button" class="button" onClick={showMore}>
          {t.showMore}
        </button>
      )}
      {all.length === 0 && !next && !error && <p class="empty hint">{items ? empty : t.loading}</p>}
    </div>
  );
}
