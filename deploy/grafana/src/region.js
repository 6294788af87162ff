import {
  aggregate,
  dashboard,
  graph,
  max,
  named,
  quantile,
  rate,
  requests,
  select,
  sum,
} from "./builders.js";

/** Restricts a standard process metric to Hearth's targets. */
const ofNodes = (expr) =>
  aggregate("max", "instance", `${expr} and on (job, instance) hearth_build_info`);

export const region = dashboard("Region", {
  Nodes: [
    graph("Ready", "bool", sum("hearth_ready", "instance")),
    graph("Connected peers", "short", max("hearth_peers", "instance")),
    graph("Clock offset", "s", max("hearth_clock_offset_seconds", "instance")),
    graph("Mesh traffic", "Bps", rate("hearth_mesh_sent_bytes_total", "destination")),
  ],
  Processes: [
    graph(
      "CPU cores",
      "short",
      ofNodes(`rate(${select("process_cpu_seconds_total")}[$__rate_interval])`),
    ),
    graph("Resident memory", "bytes", ofNodes(select("process_resident_memory_bytes"))),
    graph(
      "File descriptors in use",
      "percentunit",
      ofNodes(`${select("process_open_fds")} / process_max_fds`),
    ),
  ],
  Edges: [
    graph("Sessions", "short", sum("hearth_edge_sessions", "instance")),
    graph(
      "Session turnover",
      "ops",
      named("started", rate("hearth_sessions_started_total")),
      named("ended: {{reason}}", rate("hearth_disconnects_total", "reason")),
    ),
    graph("Scheduling delay", "s", max("hearth_edge_scheduling_delay_seconds", "instance")),
    graph(
      "Load shedding level",
      "short",
      named("edges", max("hearth_edge_shed_level")),
      named("shard owners", max("hearth_shard_shed_level")),
    ),
  ],
  // The duration of a long poll or a file transfer depends on the client.
  "HTTP requests": requests("http", 'operation!~"poll|files"'),
  "WebSocket requests": requests("websocket"),
  "Core requests": requests("core"),
  Shards: [
    graph("Shards served", "short", sum("hearth_shards_served", "instance")),
    graph("Takeovers", "ops", rate("hearth_takeover_seconds_count", "instance")),
    graph("Commit duration", "s", quantile(0.99, "hearth_commit_seconds", "instance")),
  ],
  Queues: [
    graph(
      "Utilization of the fullest queue",
      "percentunit",
      max("hearth_queue_utilization_ratio", "queue"),
    ),
    graph("Depth", "short", sum("hearth_queue_depth", "queue")),
    graph("Drops", "ops", rate("hearth_queue_dropped_total", "queue")),
  ],
});
