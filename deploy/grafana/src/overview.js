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
const failures = rate("hearth_sends_total", "region", `outcome=~"${FAILED}"`);
const sends = rate("hearth_sends_total", "region", VALID);

export const overview = dashboard("Overview", {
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
    graph("Sends", "reqps", rate("hearth_sends_total", "outcome")),
    graph("Error budget burn rate", "none", {
      ...failures,
      expr: `${failures.expr} / clamp_min(${sends.expr}, 1) / 0.0001`,
    }).description("At a burn rate of 1, the budget lasts exactly 30 days."),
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
    graph("Ready nodes", "short", sum("hearth_ready", "region, role")),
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
