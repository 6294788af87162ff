import {
  aggregate,
  dashboard,
  FAILED,
  graph,
  max,
  min,
  named,
  quantile,
  rate,
  select,
  stat,
  sum,
  tiles,
} from "./builders.js";

const VALID = `outcome=~"acked|duplicate|${FAILED}"`;
const LOCAL = 'scope="local"';

const total = (counter, filter) => `sum(increase(${select(counter, filter)}[$__range]))`;

/** The fraction of good events in the displayed time range, or 1 if there were no events. */
function indicator(title, objective, bad, all) {
  return stat(title, "percentunit", `1 - (${bad}) / clamp_min(${all}, 1)`, objective).decimals(3);
}

const deliveries = total("hearth_delivery_seconds_count", LOCAL);
const fastDeliveries = total("hearth_delivery_seconds_bucket", `${LOCAL},le="0.3"`);

/** The rate of sends to the conversations of each chosen region, from the edges of all regions. */
function byHome(filter) {
  const sends = `hearth_home_sends_total{home=~"$region",${filter}}`;
  return aggregate("sum", "home", `rate(${sends}[$__rate_interval])`);
}

const failures = byHome(`outcome=~"${FAILED}"`);
const ready = sum("hearth_ready", "region");
const targets = aggregate("count", "region", select("up", 'job=~".*hearth.*"'));
const firing = 'ALERTS{alertname=~"Hearth.*",alertstate="firing"}';
const alerts = aggregate("count", "alertname, region, zone", firing);

export const overview = dashboard("Overview", {
  "Regions and alerts": [
    tiles(
      "Ready nodes",
      "percentunit",
      { ...ready, expr: `${ready.expr} / ${targets.expr} or 0 * ${ready.expr}` },
      [
        { value: null, color: "red" },
        { value: 0.01, color: "orange" },
        { value: 1, color: "green" },
      ],
    ),
    tiles("Failed sends by home region", "reqps", failures, [
      { value: null, color: "green" },
      { value: 0.001, color: "red" },
    ]),
    tiles(
      "Firing alerts",
      "short",
      {
        expr: `${alerts.expr} or on () label_replace(vector(0), "alertname", "None", "", "")`,
        legend: "{{alertname}} {{region}} {{zone}}",
      },
      [
        { value: null, color: "green" },
        { value: 1, color: "red" },
      ],
    ).description("The alerts of all regions. It needs deploy/prometheus/rules.yml."),
  ],
  "Service levels in the selected time range": [
    indicator(
      "Sends acknowledged",
      0.9999,
      total("hearth_sends_total", `outcome=~"${FAILED}"`),
      total("hearth_sends_total", VALID),
    ),
    indicator(
      "Delivered within 300 ms in the home region",
      0.99,
      `${deliveries} - ${fastDeliveries}`,
      deliveries,
    ),
    indicator(
      "Durable within 60 s",
      0.9999,
      total("hearth_send_deadline_total", 'outcome="missed"'),
      total("hearth_send_deadline_total"),
    ),
    indicator(
      "Presence accuracy",
      0.99,
      total("hearth_presence_checks_total", 'outcome!="accurate"'),
      total("hearth_presence_checks_total"),
    ),
  ],
  Messages: [
    graph("Sends by the sender's region", "reqps", rate("hearth_sends_total", "region")),
    graph("Sends by outcome", "reqps", rate("hearth_sends_total", "outcome")),
    graph("Failed sends by home region", "reqps", failures),
    graph("Error budget burn rate by home region", "none", {
      ...failures,
      expr: `${failures.expr} / clamp_min(${byHome(VALID).expr}, 1) / 0.0001`,
    }).description("At a burn rate of 1, the budget lasts exactly 30 days."),
  ],
  Latency: [
    graph(
      "Send to acknowledgement",
      "s",
      ...[0.5, 0.99].map((q) => quantile(q, "hearth_send_seconds", "region")),
    ),
    graph(
      "Send to delivery",
      "s",
      quantile(0.99, "hearth_delivery_seconds", "region, scope"),
    ).description("The scope is local if the sender is in the conversation's home region."),
  ],
  Clients: [
    graph("Sessions", "short", sum("hearth_edge_sessions", "region")),
    graph("Reconnects", "ops", rate("hearth_reconnects_total", "region")),
    graph("Consumer lag", "s", max("hearth_consumer_lag_seconds", "consumer")),
  ],
  Mesh: [
    graph("Ready nodes by role", "short", sum("hearth_ready", "region, role")),
    graph(
      "Nodes that reach each region",
      "percentunit",
      aggregate("avg", "region", "hearth_region_reachable"),
    ),
    graph(
      "Shards",
      "short",
      named("{{zone}} served", sum("hearth_shards_served", "zone")),
      named("{{zone}} configured in all regions", max("hearth_shards_configured", "zone")),
    ),
  ],
  Maintenance: [
    graph("Nodes by version", "short", sum("hearth_build_info", "version")),
    graph("Time until the first certificate expires", "s", {
      expr: `${min("hearth_certificate_expiry_seconds", "region").expr} - time()`,
      legend: "{{region}}",
    }),
    graph("Task panics since startup", "short", sum("hearth_task_panics_total", "region")),
  ],
});
