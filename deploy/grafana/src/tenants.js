import { dashboard, FAILED, graph, rate, sum, variable } from "./builders.js";

const TENANT = 'tenant=~"$tenant"';

const top = (query) => ({ ...query, expr: `topk(20, ${query.expr})` });
const sends = (outcomes) =>
  top(rate("hearth_tenant_sends_total", "tenant", `${TENANT},outcome=~"${outcomes}"`));

export const tenants = dashboard("Tenants", {
  "Usage (top 20)": [
    graph("Messages", "reqps", sends("acked")),
    graph("Sessions", "short", top(sum("hearth_tenant_sessions", "tenant", TENANT))),
  ],
  "Unsuccessful sends (top 20)": [
    graph("Failed", "reqps", sends(FAILED)),
    graph("Rate limited", "reqps", sends("rate_limited")),
    graph("Invalid or forbidden", "reqps", sends("rejected")),
  ],
  "Rejections across all tenants": [
    graph("Rate limits", "reqps", rate("hearth_edge_rate_limited_total", "kind")),
    graph("Tokens", "reqps", rate("hearth_edge_auth_failures_total", "code")),
    graph("Residency", "reqps", rate("hearth_residency_rejections_total", "zone")),
  ],
}).withVariable(variable("tenant", "hearth_tenant_sessions"));
