// A time series of one or two mesh metrics, shown as a line chart or a table.

import { signal } from "@preact/signals";
import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { clock } from "../format.ts";
import { history } from "../mesh/live.ts";
import type { Second } from "../mesh/types.ts";
import { Card, Table, useSize } from "./basics.tsx";

export interface Figure {
  title: string;
  format: (value: number | undefined) => string;
  series: Record<string, (second: Second) => number | undefined>;
}

// CSS does not apply to a canvas, so it is redrawn when the colour scheme changes.
const scheme = matchMedia("(prefers-color-scheme: dark)");
const isDark = signal(scheme.matches);
scheme.addEventListener("change", () => {
  isDark.value = scheme.matches;
});
const LIGHT = { lines: ["#0072b2", "#a8518a"], text: "#566170", grid: "#eceef1" };
const DARK = { lines: ["#56b4e9", "#d991bd"], text: "#a0abb8", grid: "#262d36" };

export function Chart({ figure }: { figure: Figure }) {
  const [isTable, setTable] = useState(false);
  const [pointed, point] = useState<number | null>();
  const shown = history.value.at(pointed ?? -1);
  const cells = Object.entries(figure.series).map(
    ([name, pick]) => [name, (second?: Second) => figure.format(second && pick(second))] as const,
  );
  const columns = { Time: (second: Second) => clock(second.at_ms), ...Object.fromEntries(cells) };
  const toggle = (
    <button type="button" class="quiet" aria-pressed={isTable} onClick={() => setTable(!isTable)}>
      Table
    </button>
  );
  return (
    <Card title={figure.title} aside={toggle}>
      <p class="legend">
        {cells.map(([name, cell]) => (
          <span key={name}>
            {name} <b>{cell(shown)}</b>
          </span>
        ))}
        {pointed != null && <time>{clock(shown?.at_ms)}</time>}
      </p>
      <div class="chart">
        {isTable ? (
          <Table rows={history.value.toReversed()} columns={columns} />
        ) : (
          <Plot figure={figure} point={point} />
        )}
      </div>
    </Card>
  );
}

function Plot({ figure, point }: { figure: Figure; point: (index?: number | null) => void }) {
  const [ref, { width, height }] = useSize();
  const plot = useRef<uPlot | null>(null);
  const [colours, seconds] = [isDark.value ? DARK : LIGHT, history.value];
  useEffect(() => {
    if (!ref.current || width === 0) return;
    const hooks = { setCursor: [({ cursor }: uPlot) => point(cursor.idx)] };
    const all = { ...options(figure, colours), width, height, hooks };
    plot.current = new uPlot(all, data(figure, history.peek()), ref.current);
    return () => plot.current?.destroy();
  }, [figure, colours, width, height, ref, point]);
  useEffect(() => plot.current?.setData(data(figure, seconds)), [figure, seconds]);
  return <div ref={ref} role="img" aria-label={`${figure.title} over time`} />;
}

function data({ series }: Figure, seconds: Second[]): uPlot.AlignedData {
  const values = Object.values(series).map((pick) => seconds.map((it) => pick(it) ?? null));
  return [seconds.map(({ at_ms }) => at_ms / 1_000), ...values];
}

function options({ series, format }: Figure, colours: typeof LIGHT) {
  const axis = { stroke: colours.text, font: "11px system-ui, sans-serif", ticks: { show: false } };
  const lines = Object.keys(series).map((_, n) => ({
    stroke: colours.lines[n],
    width: 1.5,
    ...(n === 0 ? { fill: `${colours.lines[n]}1f` } : { dash: [4, 3] }),
    points: { show: false, size: 4, fill: colours.lines[n], filter: isolated },
  }));
  return {
    legend: { show: false },
    padding: [8, 24, 0, 0],
    cursor: { y: false, drag: { x: false }, sync: { key: "time" } },
    scales: { y: { range: (_plot, _min, max) => [0, Math.max(max * 1.15, 4)] } },
    series: [{}, ...lines],
    axes: [
      {
        ...axis,
        size: 20,
        space: 80,
        grid: { show: false },
        values: (_, at) => at.map((s) => clock(s * 1_000)),
      },
      {
        ...axis,
        size: 50,
        space: 24,
        grid: { stroke: colours.grid, width: 1 },
        values: (_, at) => at.map(format),
      },
    ],
  } satisfies Partial<uPlot.Options>;
}

/**
 * Returns the indices of values between two gaps. They have no line segment, so they are drawn as
 * dots.
 */
function isolated(plot: uPlot, series: number): number[] {
  const values = [...(plot.data[series] ?? [])];
  return values.flatMap((it, n) =>
    it != null && (values[n - 1] ?? values[n + 1]) == null ? [n] : [],
  );
}
