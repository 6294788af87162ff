// Basic components shared by all views.

import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { stateLabel, type Tone, toneOf } from "../mesh/health.ts";

/** A status marker. Each tone has its own shape, so that colour is never the only indicator. */
export const Mark = ({ tone }: { tone: Tone }) => <span class={`mark ${tone}`} />;

export function Badge({ state }: { state: string }) {
  const tone = toneOf(state);
  return (
    <span class={`badge ${tone}`}>
      <Mark tone={tone} />
      {stateLabel(state)}
    </span>
  );
}

interface CardProps {
  title: string;
  aside?: ComponentChildren;
  children: ComponentChildren;
}

export function Card({ title, aside, children }: CardProps) {
  return (
    <section class="card" aria-label={title}>
      <header>
        <h2>{title}</h2>
        {aside}
      </header>
      {children}
    </section>
  );
}

/** A scroll container that can be focused and scrolled with the keyboard. */
export function Scroller({ children }: { children: ComponentChildren }) {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: required by WCAG 2.1.1.
    <div class="scroller" tabIndex={0}>
      {children}
    </div>
  );
}

interface TableProps<T> {
  rows: T[];
  /** Cell renderers, keyed by column heading. */
  columns: Record<string, (row: T) => ComponentChildren>;
  empty?: string;
}

export function Table<T>({ rows, columns, empty = "None." }: TableProps<T>) {
  if (rows.length === 0) return <p class="empty">{empty}</p>;
  const cells = Object.entries(columns);
  return (
    <Scroller>
      <table>
        <thead>
          <tr>
            {cells.map(([name]) => (
              <th key={name} scope="col">
                {name}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, n) => (
            <tr key={n}>
              {cells.map(([name, cell]) => (
                <td key={name}>{cell(row)}</td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </Scroller>
  );
}

/** A row of labelled values. */
export function Facts({ values }: { values: Record<string, ComponentChildren> }) {
  return (
    <dl class="facts">
      {Object.entries(values).map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

interface ChoiceProps<T> {
  label: string;
  options: Record<string, T>;
  value: T;
  onChange: (value: T) => void;
}

export function Choice<T>({ label, options, value, onChange }: ChoiceProps<T>) {
  return (
    <fieldset class="choice" aria-label={label}>
      {Object.entries(options).map(([name, option]) => (
        <button
          key={name}
          type="button"
          aria-pressed={option === value}
          onClick={() => onChange(option)}
        >
          {name}
        </button>
      ))}
    </fieldset>
  );
}

/**
 * Returns a search box and a predicate that tests whether the given texts contain all of its words.
 */
export function useFilter(label: string) {
  const [query, setQuery] = useState("");
  const words = query.toLowerCase().split(" ");
  const searchBox = (
    <input
      type="search"
      aria-label={label}
      placeholder={label}
      onInput={(event) => setQuery(event.currentTarget.value)}
    />
  );
  const matches = (...texts: unknown[]) =>
    words.every((word) => texts.join(" ").toLowerCase().includes(word));
  return [searchBox, matches] as const;
}

/** Tracks the size of an element in pixels. Drawings use it so that their text is never scaled. */
export function useSize() {
  const ref = useRef<HTMLDivElement>(null);
  const [size, setSize] = useState({ width: 0, height: 0 });
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([entry]) => entry && setSize(entry.contentRect));
    if (ref.current) observer.observe(ref.current);
    return () => observer.disconnect();
  }, []);
  return [ref, size] as const;
}
