import {
  aggregate,
  dashboard,
  graph,
  max,
  min,
  named,
  rate,
  requests,
  select,
  sum,
} from "./builders.js";

const lastBackup = "max by (zone) (hearth_backup_last_success_timestamp_seconds)";
const diskSize = select("hearth_disk_size_bytes", 'role!="edge"');

export const store = dashboard("Store", {
  Availability: [
    graph("Quorum", "bool", max("hearth_zone_quorum", "zone", 'role!="edge"')),
    graph("Accepts writes", "bool", max("hearth_store_available", "region, kind")),
    graph("Tolerates another failure", "bool", min("hearth_store_redundant", "zone, durability")),
    graph("Datacenter reachable", "bool", min("hearth_store_datacenter_reachable", "datacenter")),
  ],
  "Store requests": requests("store"),
  "Shard logs": [
    graph(
      "Commits",
      "ops",
      named("committed", rate("hearth_commits_total")),
      named("retried", rate("hearth_append_retries_total")),
    ),
    graph("Frames being appended", "short", sum("hearth_frames_in_flight", "region")),
    graph("Replication lag", "s", max("hearth_follower_lag_seconds", "region")).description(
      "The period of single-region messages that a failover to this region could lose.",
    ),
  ],
  "Disks, backups and Redis": [
    graph(
      "Local disk in use",
      "percentunit",
      aggregate(
        "max",
        "instance",
        `(${diskSize} - hearth_disk_free_bytes) / clamp_min(hearth_disk_size_bytes, 1)`,
      ),
    ).description("Excludes the disks of Cassandra and ScyllaDB."),
    graph("Backup age", "s", {
      expr: `time() - (${lastBackup} > 0) or ${lastBackup} - 1`,
      legend: "{{zone}}",
    })
      .description("A value of -1 means that the zone has never been backed up.")
      .mappings([{ type: "value", options: { "-1": { text: "never" } } }]),
    graph("Redis reachable", "bool", min("hearth_region_cache_up", "region, zone")).description(
      "Always true if Redis is not configured.",
    ),
  ],
});
