// The layout and the query patterns that all dashboards share. Queries use no recording rules, so
// the dashboards work without them.

import {
  ReduceDataOptionsBuilder,
  VizLegendOptionsBuilder,
  VizTooltipOptionsBuilder,
} from "@grafana/grafana-foundation-sdk/common";
import {
  DashboardBuilder,
  DashboardCursorSync,
  DashboardLinkBuilder,
  DatasourceVariableBuilder,
  QueryVariableBuilder,
  RowBuilder,
  ThresholdsConfigBuilder,
  VariableRefresh,
  VariableSort,
} from "@grafana/grafana-foundation-sdk/dashboard";
import { DataqueryBuilder } from "@grafana/grafana-foundation-sdk/prometheus";
import { PanelBuilder as StatBuilder } from "@grafana/grafana-foundation-sdk/stat";
import { PanelBuilder as TimeseriesBuilder } from "@grafana/grafana-foundation-sdk/timeseries";

const DATASOURCE = { type: "prometheus", uid: "$datasource" };
const GRID_COLUMNS = 24;

const IN_REGION = 'region=~"$region"';
/** The outcomes of a send that count against the SLO. */
export const FAILED = "unavailable|overloaded|internal";

/** Builds a dashboard. `rows` maps each row's title to its panels, which share its width. */
export function dashboard(title, rows) {
  const links = new DashboardLinkBuilder("Hearth").type("dashboards").tags(["hearth"]);
  const builder = new DashboardBuilder(`Hearth / ${title}`)
    .tags(["hearth"])
    .refresh("30s")
    .time({ from: "now-1h", to: "now" })
    .tooltip(DashboardCursorSync.Crosshair)
    .link(links.includeVars(true).keepTime(true))
    .withVariable(new DatasourceVariableBuilder("datasource").type("prometheus"))
    .withVariable(variable("region", "hearth_ready"));
  let id = 0;
  for (const [row, panels] of Object.entries(rows)) {
    builder.withRow(new RowBuilder(row).id(++id));
    for (const panel of panels) {
      builder.withPanel(
        panel
          .id(++id)
          .datasource(DATASOURCE)
          .span(GRID_COLUMNS / panels.length),
      );
    }
  }
  return builder;
}

/** A variable that selects values of `label`, by default all of them. */
export function variable(label, metric) {
  return new QueryVariableBuilder(label)
    .datasource(DATASOURCE)
    .query(`label_values(${metric}, ${label})`)
    .refresh(VariableRefresh.OnTimeRangeChanged)
    .sort(VariableSort.AlphabeticalAsc)
    .multi(true)
    .includeAll(true)
    .allValue(".*")
    .current({ text: "All", value: "$__all" });
}

/** A time series panel. Each query has an `expr` and a `legend`. */
export function graph(title, unit, ...queries) {
  const targets = queries.map(({ expr, legend }, index) =>
    new DataqueryBuilder()
      .refId("ABCDEF"[index])
      .expr(expr)
      .legendFormat(legend || title)
      .range(),
  );
  return new TimeseriesBuilder()
    .title(title)
    .unit(unit)
    .height(8)
    .axisSoftMin(0)
    .legend(new VizLegendOptionsBuilder().showLegend(true).displayMode("list").placement("bottom"))
    .tooltip(new VizTooltipOptionsBuilder().mode("multi").sort("desc"))
    .targets(targets);
}

/** A single value, which is red below `objective` and green otherwise. */
export function stat(title, unit, expr, objective) {
  const steps = [
    { value: null, color: "red" },
    { value: objective, color: "green" },
  ];
  return new StatBuilder()
    .title(title)
    .unit(unit)
    .height(4)
    .reduceOptions(new ReduceDataOptionsBuilder().calcs(["lastNotNull"]))
    .thresholds(new ThresholdsConfigBuilder().mode("absolute").steps(steps))
    .withTarget(new DataqueryBuilder().refId("A").expr(expr).instant());
}

/** One named tile for each series of a query. `steps` maps lower bounds to colours. */
export function tiles(title, unit, { expr, legend }, steps) {
  return new StatBuilder()
    .title(title)
    .unit(unit)
    .height(6)
    .textMode("value_and_name")
    .colorMode("background")
    .graphMode("none")
    .reduceOptions(new ReduceDataOptionsBuilder().calcs(["lastNotNull"]))
    .thresholds(new ThresholdsConfigBuilder().mode("absolute").steps(steps))
    .withTarget(new DataqueryBuilder().refId("A").expr(expr).legendFormat(legend).instant());
}

/** Selects the series of a metric in the chosen regions. */
export function select(metric, filter) {
  return `${metric}{${filter ? `${IN_REGION},${filter}` : IN_REGION}}`;
}

/** Aggregates an expression by a comma-separated list of labels, which also form the legend. */
export function aggregate(operator, by, expr) {
  return {
    expr: by ? `${operator} by (${by}) (${expr})` : `${operator}(${expr})`,
    legend: by?.replace(/\w+/g, "{{$&}}"),
  };
}

/**
 * Sums an expression. A sum by `region` or `role` is 0 while none of its nodes responds to scrapes,
 * because a line that ends is easily overlooked. The range covers targets that have been removed.
 */
function total(by, expr) {
  const query = aggregate("sum", by, expr);
  if (!/^region(, role)?$/.test(by)) return query;
  const targets = `last_over_time(${select("up", 'job=~".*hearth.*"')}[1d])`;
  return { ...query, expr: `(${query.expr} or 0 * count by (${by}) (${targets}))` };
}

/** Sums a gauge. Like a region, a node or a zone that stops reporting it falls to 0. */
export function sum(metric, by, filter) {
  const query = total(by, select(metric, filter));
  if (by !== "instance" && by !== "zone") return query;
  const earlier = aggregate("sum", by, `last_over_time(${select(metric, filter)}[$__range])`);
  return { ...query, expr: `${query.expr} or 0 * ${earlier.expr}` };
}

export const max = (metric, by, filter) => aggregate("max", by, select(metric, filter));
export const min = (metric, by, filter) => aggregate("min", by, select(metric, filter));
export const named = (legend, query) => ({ ...query, legend });

export function rate(counter, by, filter) {
  return total(by, `rate(${select(counter, filter)}[$__rate_interval])`);
}

export function quantile(q, histogram, by, filter) {
  const buckets = rate(`${histogram}_bucket`, by ? `${by}, le` : "le", filter);
  return {
    expr: `histogram_quantile(${q}, ${buckets.expr})`,
    legend: buckets.legend.replace("{{le}}", `p${q * 100}`),
  };
}

/** The rate, errors and duration of an entry point, by operation. */
export function requests(entry, durationFilter) {
  const counter = `hearth_${entry}_requests_total`;
  return [
    graph("Requests", "reqps", rate(counter, "operation")),
    graph("Failures", "reqps", rate(counter, "operation", 'outcome="failed"')),
    graph(
      "Duration",
      "s",
      quantile(0.99, `hearth_${entry}_request_seconds`, "operation", durationFilter),
    ),
  ];
}
