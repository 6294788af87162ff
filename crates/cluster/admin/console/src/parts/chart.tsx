// A time series of one or two mesh metrics, shown as a line chart or a table.

import { signal } from "@preact/signals";
import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { formatTime } from "../format.ts";
import { history } from "../mesh/live.ts";
import type { Sample } from "../mesh/types.ts";
import { Card, Table, useSize } from "./basics.tsx";

export interface ChartSpec {
  title: string;
  format: (value: number | undefined) => string;
  series: Record<string, (sample: Sample) => number | undefined>;
}

// CSS does not apply to a canvas, so it is redrawn when the colour scheme changes.
const scheme = matchMedia("(prefers-color-scheme: dark)");
const isDark = signal(scheme.matches);
scheme.addEventListener("change", () => {
  isDark.value = scheme.matches;
});
const LIGHT = { lines: ["#0072b2", "#a8518a"], text: "#566170", grid: "#eceef1" };
const DARK = { lines: ["#56b4e9", "#d991bd"], text: "#a0abb8", grid: "#262d36" };

export function Chart({ spec }: { spec: ChartSpec }) {
  const [isTable, setTable] = useState(false);
  const [hoveredIndex, onHover] = useState<number | null>();
  const shown = history.value.at(hoveredIndex ?? -1);
  const cells = Object.entries(spec.series).map(
    ([name, pick]) => [name, (sample?: Sample) => spec.format(sample && pick(sample))] as const,
  );
  const columns = {
    Time: (sample: Sample) => formatTime(sample.at_ms),
    ...Object.fromEntries(cells),
  };
  const toggle = (
    <button type="button" class="quiet" aria-pressed={isTable} onClick={() => setTable(!isTable)}>
      Table
    </button>
  );
  return (
    <Card title={spec.title} aside={toggle}>
      <p class="legend">
        {cells.map(([name, cell]) => (
          <span key={name}>
            {name} <b>{cell(shown)}</b>
          </span>
        ))}
        {hoveredIndex != null && <time>{formatTime(shown?.at_ms)}</time>}
      </p>
      <div class="chart">
        {isTable ? (
          <Table rows={history.value.toReversed()} columns={columns} />
        ) : (
          <Plot spec={spec} onHover={onHover} />
        )}
      </div>
    </Card>
  );
}

function Plot({ spec, onHover }: { spec: ChartSpec; onHover: (index?: number | null) => void }) {
  const [ref, { width, height }] = useSize();
  const plot = useRef<uPlot | null>(null);
  const [colours, samples] = [isDark.value ? DARK : LIGHT, history.value];
  useEffect(() => {
    if (!ref.current || width === 0) return;
    const hooks = { setCursor: [({ cursor }: uPlot) => onHover(cursor.idx)] };
    const all = { ...options(spec, colours), width, height, hooks };
    plot.current = new uPlot(all, data(spec, history.peek()), ref.current);
    return () => plot.current?.destroy();
  }, [spec, colours, width, height, ref, onHover]);
  useEffect(() => plot.current?.setData(data(spec, samples)), [spec, samples]);
  return <div ref={ref} role="img" aria-label={`${spec.title} over time`} />;
}

function data({ series }: ChartSpec, samples: Sample[]): uPlot.AlignedData {
  const values = Object.values(series).map((pick) => samples.map((it) => pick(it) ?? null));
  return [samples.map(({ at_ms }) => at_ms / 1_000), ...values];
}

function options({ series, format }: ChartSpec, colours: typeof LIGHT) {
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
        values: (_, ticks) => ticks.map((s) => formatTime(s * 1_000)),
      },
      {
        ...axis,
        size: 50,
        space: 24,
        grid: { stroke: colours.grid, width: 1 },
        values: (_, ticks) => ticks.map(format),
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
