import { dashboard, graph, max, named, rate, requests } from "./builders.js";

export const services = dashboard("Services", {
  "Service requests": requests("service"),
  Consumers: [
    graph("Lag", "s", max("hearth_consumer_lag_seconds", "consumer")),
    graph("Lag in frames", "short", max("hearth_consumer_lag_frames", "consumer")),
    graph("Consumer failures", "ops", rate("hearth_consumer_failures_total", "consumer")),
  ],
  "Push and webhooks": [
    graph("Push attempts", "ops", rate("hearth_push_attempts_total", "provider, outcome")),
    graph("Webhook attempts", "ops", rate("hearth_hooks_attempts_total", "outcome")),
    graph(
      "Not retried",
      "ops",
      named("push", rate("hearth_push_abandoned_total")),
      named("webhooks", rate("hearth_hooks_retries_dropped_total")),
    ),
  ],
  Search: [
    graph("Queries", "reqps", rate("hearth_search_queries_total", "outcome")),
    graph(
      "Indexing",
      "ops",
      named("documents", rate("hearth_search_documents_total")),
      named("failures", rate("hearth_search_failures_total")),
    ),
    graph("Indexing delay", "s", max("hearth_search_lag_seconds", "zone")),
  ],
  Media: [
    graph("Upload checks", "ops", rate("hearth_media_checks_total", "outcome")),
    graph("Copies to other regions", "ops", rate("hearth_media_replications_total", "outcome")),
    graph("Object storage errors", "ops", rate("hearth_media_storage_errors_total", "region")),
  ],
  "Moderation and compliance": [
    graph("Automatic verdicts", "ops", rate("hearth_moderation_verdicts_total", "verdict")),
    graph("Unchecked messages", "ops", rate("hearth_moderation_unchecked_total", "reason")),
    graph("Compliance job failures", "ops", rate("hearth_compliance_job_failures_total", "region")),
  ],
});
