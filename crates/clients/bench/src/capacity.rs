//! `hearth capacity`: estimates the resources that a deployment needs from the unit costs measured
//! by `hearth bench`. The output lists its assumptions.

mod curve;
mod limits;
mod text;

use std::path::PathBuf;

use anyhow::Context as _;
use clap::value_parser;
use control_api::out;
use serde::Serialize;
use serde_json::Value;

use self::curve::Curve;
use self::limits::{Fit, SHARDS_MAX, SHARDS_PER_CORE};
use super::range_parser;

const DAY_S: f64 = 86_400.0;
/// Default value of a zone's `log_days`.
const LOG_DAYS: f64 = 14.0;
/// The interval between full backups.
const BACKUP_DAYS: f64 = 7.0;
/// A region has at least two nodes per role, so that one can fail.
const NODES_MIN: f64 = 2.0;
/// The assumed limit of one shard, whose projections wait for a quorum in other regions.
const SHARD_CHANGES_PER_S: f64 = 1_800.0;
/// A busy shard starts a frame every 10 ms. Below this rate, each change has its own frame.
const SHARD_FRAMES_PER_S: f64 = 100.0;
/// The changes that a message causes, including itself, its receipts and the entries of services.
/// This and the next two are from the soak suite `cost`.
const CHANGES_PER_MESSAGE: f64 = 3.8;
/// The part of them that is in user streams and tables, which stay on the founding shards.
const FOUNDING_CHANGES_PER_MESSAGE: f64 = 1.6;
/// Store requests for a message with its receipts, pushes and reads, apart from those for frames.
const STORE_REQUESTS_PER_MESSAGE: f64 = 11.0;
/// Store requests that every region makes for a frame: one write and one read of the fence.
const STORE_REQUESTS_PER_FRAME: f64 = 2.0;
/// A core remembers 131,072 heads, and needs each for up to 600 ms.
const CORE_HEADS_PER_S: f64 = 131_072.0 / 0.6;
/// The number of shards in a world from `hearth admin config world`.
const FOUNDING_SHARDS_MIN: f64 = 64.0;
/// Store requests that a shard makes each second without any messages.
const STORE_REQUESTS_PER_SHARD: f64 = 3.0;

/// Estimate the zones, nodes, memory, disk and bandwidth that a deployment needs
#[derive(clap::Args, Clone, Debug, Serialize)]
#[command(after_help = "Examples:\n  hearth capacity --users 500e6 --messages-per-day 40e9\n  \
    hearth bench throughput --json > mine.json; hearth capacity --users 1e6 --messages-per-day 2e7 --costs mine.json")]
pub struct Options {
    /// Total number of users in all regions
    #[arg(long, value_name = "N", value_parser = count_parser(1e11))]
    users: f64,
    /// Total number of messages sent per day
    #[arg(long, value_name = "N", value_parser = range_parser(1.0, 1e14))]
    messages_per_day: f64,
    /// Ratio of the peak message rate to the average rate
    #[arg(long, value_name = "X", default_value_t = 1.5, value_parser = range_parser(1.0, 1e3))]
    peak: f64,
    /// Open sessions per user at peak
    #[arg(long, value_name = "X", default_value_t = 0.2, value_parser = range_parser(0.0, 10.0))]
    online: f64,
    /// Sessions that receive each message, excluding the sender's
    #[arg(long, value_name = "N", default_value_t = 4.0, value_parser = range_parser(0.0, 1e6))]
    receivers: f64,
    /// Number of regions. Each stores all data; with two or more, the estimate allows for the loss
    /// of one
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u8).range(1..=64))]
    regions: u8,
    /// Days of messages that are stored
    #[arg(long, value_name = "DAYS", default_value_t = 365.0, value_parser = range_parser(1.0, 36_500.0))]
    history_days: f64,
    /// Assume that no tenant has a retention policy
    #[arg(long)]
    no_retention: bool,
    /// Messages that a full backup copies per second
    #[arg(long, value_name = "N", default_value_t = 28_900.0, value_parser = range_parser(1.0, 1e9))]
    backup_rate: f64,
    /// Number of tenants
    #[arg(long, value_name = "N", default_value_t = 1.0, value_parser = count_parser(1e9))]
    tenants: f64,
    /// Stored conversations, divided by the number of users
    #[arg(long, value_name = "X", default_value_t = 2.0, value_parser = range_parser(0.0, 1e6))]
    conversations: f64,
    /// The number of shards with which each zone is founded [default: enough for the plan]
    #[arg(long, value_name = "N", value_parser = count_parser(SHARDS_MAX))]
    founding_shards: Option<f64>,
    /// CPUs per node
    #[arg(long, value_name = "N", default_value_t = 16.0, value_parser = range_parser(1.0, 1_024.0))]
    node_cpus: f64,
    /// Maximum sessions per edge (its `sessions` limit)
    #[arg(long, value_name = "N", default_value_t = 200_000.0, value_parser = range_parser(1.0, 1e8))]
    edge_sessions: f64,
    /// Target CPU utilisation at peak, from 0.01 to 1
    #[arg(long, value_name = "X", default_value_t = 0.5, value_parser = range_parser(0.01, 1.0))]
    utilisation: f64,
    /// Replace the built-in unit costs with the --json output of `hearth bench throughput`,
    /// `fanout` or `idle`
    #[arg(long, value_name = "FILE", num_args = 1..)]
    #[serde(skip)]
    costs: Vec<PathBuf>,
    /// Print the estimate as one line of JSON
    #[arg(long)]
    #[serde(skip)]
    json: bool,
    /// The number of zones that share the load and the nodes.
    #[arg(skip = 1.0)]
    #[serde(skip)]
    zones: f64,
}

/// Returns a parser for a whole number from 1 to `max`, which may be written like `500e6`.
fn count_parser(max: f64) -> impl Fn(&str) -> Result<f64, String> + Clone {
    move |text| {
        let count = range_parser(1.0, max)(text).ok().filter(|count| count.fract() == 0.0);
        count.ok_or_else(|| format!("expected a whole number from 1 to {max}"))
    }
}

impl Options {
    /// Returns the messages per second of all regions at the peak.
    fn peak_per_s(&self) -> f64 {
        self.messages_per_day / DAY_S * self.peak
    }

    /// Returns the value of each zone's `shards` that carries so many changes for each message. A
    /// failed region's shards move with their load, so a failure does not raise a shard's rate.
    fn shards_for(&self, changes_per_message: f64) -> f64 {
        let homes = f64::from(self.regions) * self.zones;
        let per_shard = SHARD_CHANGES_PER_S * self.utilisation;
        (self.peak_per_s() * changes_per_message / homes / per_shard).ceil()
    }

    fn founding_shards(&self) -> f64 {
        let needed = self.shards_for(CHANGES_PER_MESSAGE).max(limits::sweeps_needed(self));
        self.founding_shards.unwrap_or_else(|| needed.clamp(FOUNDING_SHARDS_MIN, SHARDS_MAX))
    }

    /// Returns the number of durability classes, each of which has its own shards.
    fn classes(&self) -> f64 {
        if self.regions == 1 { 1.0 } else { 2.0 }
    }

    /// Returns the number of shards in the mesh for a value of each zone's `shards`.
    fn mesh_shards(&self, shards: f64) -> f64 {
        shards * self.zones * f64::from(self.regions) * self.classes()
    }

    /// Returns one of `parts` equal parts of the plan. Each of its zones needs a tenant.
    fn part(&self, parts: f64, zones: f64) -> Self {
        Self {
            users: self.users / parts,
            messages_per_day: self.messages_per_day / parts,
            tenants: (self.tenants / parts).ceil().max(zones),
            zones,
            ..self.clone()
        }
    }
}

/// Unit costs per message, per delivery or per session.
#[derive(Clone, Debug, PartialEq, Serialize)]
struct Costs {
    edge_cpu_us: Curve,
    core_cpu_us: Curve,
    delivery_cpu_us: f64,
    session_kib: f64,
    delivery_bytes: f64,
    crossing_bytes: f64,
    history_bytes: f64,
    log_bytes: f64,
}

/// The built-in unit costs, measured with `hearth bench`.
fn measured() -> Costs {
    Costs {
        edge_cpu_us: Curve(vec![(694.0, 220.0), (6_214.0, 36.0)]),
        core_cpu_us: Curve(vec![(694.0, 355.0), (6_214.0, 35.0)]),
        delivery_cpu_us: 9.0,
        session_kib: 22.7,
        delivery_bytes: 580.0,
        crossing_bytes: 630.0,
        history_bytes: 369.0,
        log_bytes: 185.0,
    }
}

/// Requirements of a mesh in one region while it carries its share of a failed region's load.
#[derive(Debug, PartialEq, Serialize)]
struct Requirements {
    messages_per_s: f64,
    sessions: f64,
    edge_cpus: f64,
    core_cpus: f64,
    edges: f64,
    cores: f64,
    /// The cost of a message at the rate of one edge, and of a change at that of one core.
    edge_cpu_us: f64,
    core_cpu_us: f64,
    /// The value for the zone's `shards`.
    shards: f64,
    /// Whether the zone is too large for `hearth backup` to copy its rows.
    needs_database_snapshots: bool,
    store_requests_per_s: f64,
    session_memory_gib: f64,
    /// Size of one replica. The store's replication factor determines the number of replicas.
    disk_tib: f64,
    egress_gbit_per_s: f64,
    ocean_gbit_per_s: f64,
}

/// Prints the estimate.
///
/// # Errors
/// Fails if a `--costs` file is not the output of `hearth bench`, if no mesh can hold one zone, or
/// if no zone can hold one user.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let mut costs = measured();
    for file in &options.costs {
        let name = || file.display().to_string();
        let results = control_api::text::read(file)?;
        anyhow::ensure!(!results.is_empty(), "{} is empty, so its benchmark has failed", name());
        for line in results.lines() {
            let result = serde_json::from_str(line).unwrap_or_default();
            let error_message = || {
                format!("{} is not a result of the throughput, fanout or idle benchmark", name())
            };
            costs.update(&result).with_context(error_message)?;
            if result["trusted"] != true {
                out::note(format_args!("warning: {} comes from an unreliable run", name()));
            }
        }
    }
    let fit = Fit::new(options, &costs)?;
    anyhow::ensure!(
        fit.users_per_zone >= 1.0,
        "the plan needs more zones than it has users; check --users, --messages-per-day and --tenants"
    );
    let requirements = estimate(&fit.mesh(options), &costs);
    if options.json {
        out::json(&serde_json::json!({
            "fit": fit, "region": requirements, "assumed": options, "costs": costs,
        }))?;
    } else {
        out::line(format_args!("{}", text::report(&fit, options, &costs, &requirements)))?;
    }
    Ok(())
}

impl Costs {
    /// Updates the costs from a benchmark result: from every rate of `throughput`, and otherwise
    /// from the last row, which for `idle` is the TLS measurement.
    fn update(&mut self, result: &Value) -> Option<()> {
        let rows = result["rows"].as_array()?;
        let row = rows.last()?;
        let value = |key: &str| row[key].as_f64().filter(|value| *value > 0.0);
        match result["bench"].as_str()? {
            "throughput" => {
                (self.edge_cpu_us, self.core_cpu_us) = Curve::from_rows(rows, "edge_cpu_us")
                    .zip(Curve::from_rows(rows, "core_cpu_us"))?;
            }
            "fanout" => {
                self.delivery_cpu_us = value("cpu_us")?;
                self.crossing_bytes = value("bytes_per_crossing").unwrap_or(self.crossing_bytes);
            }
            "idle" => self.session_kib = value("user_kib")? + value("kernel_kib")?,
            _ => return None,
        }
        Some(())
    }
}

/// Returns how many nodes keep `rate` within the target utilisation. Adding nodes lowers the rate
/// of each, which raises `cost_us`, so the count is repeated until it suffices.
fn nodes_for(options: &Options, rate: f64, at_least: f64, cost_us: impl Fn(f64) -> f64) -> f64 {
    let mut nodes = at_least.max(NODES_MIN);
    loop {
        let cpus = rate * cost_us(rate / nodes) / 1e6;
        let needed = (cpus / options.node_cpus / options.utilisation).ceil();
        if needed <= nodes {
            return nodes;
        }
        nodes = needed;
    }
}

fn estimate(options: &Options, costs: &Costs) -> Requirements {
    let others = f64::from(options.regions - 1);
    let share = 1.0 / others.max(1.0);
    let mesh_per_s = options.peak_per_s();
    let messages_per_s = mesh_per_s * share;
    let sessions = options.users * options.online * share;
    let deliveries_us = options.receivers * costs.delivery_cpu_us;
    let for_sessions = (sessions / options.edge_sessions).ceil();
    let edges = nodes_for(options, messages_per_s, for_sessions, |rate| {
        costs.edge_cpu_us.cost_us(rate) + deliveries_us
    });
    let [changes_per_s, mesh_changes_per_s] =
        [messages_per_s, mesh_per_s].map(|rate| rate * CHANGES_PER_MESSAGE);
    let shards = options.shards_for(CHANGES_PER_MESSAGE).max(options.founding_shards());
    let for_shards = options.mesh_shards(shards) / SHARDS_PER_CORE;
    let for_heads = mesh_changes_per_s / CORE_HEADS_PER_S / options.utilisation;
    let at_least = for_shards.max(for_heads).ceil();
    let cores = nodes_for(options, changes_per_s, at_least, |rate| costs.core_cpu_us.cost_us(rate));
    let edge_cpu_us = costs.edge_cpu_us.cost_us(messages_per_s / edges);
    let core_cpu_us = costs.core_cpu_us.cost_us(changes_per_s / cores);
    let (regions, shards) =
        (f64::from(options.regions), shards.max((cores / options.zones).ceil()));
    let frames_per_s =
        mesh_changes_per_s.min(regions * options.zones * shards * SHARD_FRAMES_PER_S);
    let zone_messages = options.messages_per_day * options.history_days / options.zones;
    let stored = costs.history_bytes * options.history_days + costs.log_bytes * LOG_DAYS;
    let gbit_per_s = |bytes: f64| messages_per_s * bytes * 8.0 / 1e9;
    Requirements {
        messages_per_s,
        sessions,
        edge_cpus: messages_per_s * (edge_cpu_us + deliveries_us) / 1e6,
        core_cpus: changes_per_s * core_cpu_us / 1e6,
        edges,
        cores,
        edge_cpu_us,
        core_cpu_us,
        shards,
        needs_database_snapshots: zone_messages > options.backup_rate * BACKUP_DAYS * DAY_S,
        store_requests_per_s: messages_per_s * STORE_REQUESTS_PER_MESSAGE
            + frames_per_s * STORE_REQUESTS_PER_FRAME
            + options.mesh_shards(shards) / regions * STORE_REQUESTS_PER_SHARD,
        session_memory_gib: sessions * costs.session_kib / 2_f64.powi(20),
        disk_tib: options.messages_per_day * stored / 2_f64.powi(40),
        egress_gbit_per_s: gbit_per_s((options.receivers + 1.0) * costs.delivery_bytes),
        ocean_gbit_per_s: gbit_per_s(
            others * (costs.crossing_bytes + costs.log_bytes + costs.history_bytes),
        ),
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};
    use serde_json::json;

    use super::*;

    pub(super) fn options(line: &str) -> Options {
        let command = Options::augment_args(clap::Command::new("capacity")).no_binary_name(true);
        Options::from_arg_matches(&command.get_matches_from(line.split(' '))).unwrap()
    }

    #[test]
    fn fractions_of_a_tenant_or_of_a_user_are_rejected() {
        assert_eq!(count_parser(1e9)("1.5e3"), Ok(1_500.0));
        assert!(count_parser(1e9)("1.5").is_err());
        let error = run(&options("--users 10 --messages-per-day 1e12")).unwrap_err();
        assert!(error.to_string().contains("more zones than it has users"), "{error}");
    }

    #[test]
    fn two_of_three_regions_carry_the_whole_peak() {
        let costs = Costs {
            edge_cpu_us: Curve(vec![(1.0, 20.0)]),
            core_cpu_us: Curve(vec![(1.0, 100.0)]),
            delivery_cpu_us: 5.0,
            ..measured()
        };
        let requirements =
            estimate(&options("--users 500e6 --messages-per-day 43.2e9 --peak 2"), &costs);
        assert_eq!((requirements.messages_per_s, requirements.sessions), (500_000.0, 50e6));
        assert_eq!((requirements.edge_cpus, requirements.core_cpus.round()), (20.0, 190.0));
        assert_eq!(
            (requirements.edges, requirements.cores),
            (250.0, 35.0),
            "the session limit determines the number of edges"
        );
    }

    #[test]
    fn nodes_are_sized_with_the_cost_at_their_own_rate() {
        let core_cpu_us = Curve(vec![(2_500.0, 1_000.0), (5_000.0, 200.0)]);
        let options = options("--users 1 --messages-per-day 227e6 --peak 2 --node-cpus 1");
        let needs = estimate(&options, &Costs { core_cpu_us, ..measured() });
        // The cost at saturation suggests four nodes, but four are no longer saturated.
        assert_eq!(
            (needs.cores, needs.core_cpu_us, needs.core_cpus.round()),
            (20.0, 1_000.0, 10.0)
        );
    }

    #[test]
    fn messages_share_frames_only_in_busy_shards() {
        for (per_day, shards, frames) in [("864e3", 4.0, 57.0), ("400e6", 10.0, 3_000.0)] {
            let options =
                options(&format!("--users 1 --messages-per-day {per_day} --founding-shards 4"));
            let needs = estimate(&options, &measured());
            let for_frames = needs.store_requests_per_s
                - needs.messages_per_s * STORE_REQUESTS_PER_MESSAGE
                - 2.0 * shards * STORE_REQUESTS_PER_SHARD;
            assert_eq!(
                (needs.shards, for_frames.round()),
                (shards, frames * STORE_REQUESTS_PER_FRAME)
            );
        }
    }

    #[test]
    fn a_single_region_has_no_cross_region_traffic_and_a_spare_node_per_role() {
        let requirements =
            estimate(&options("--users 10 --messages-per-day 100 --regions 1"), &measured());
        assert_eq!(
            (requirements.ocean_gbit_per_s, requirements.edges, requirements.cores),
            (0.0, 2.0, 2.0)
        );
    }

    #[test]
    fn a_benchmark_result_replaces_only_the_costs_it_measured() {
        let mut costs = measured();
        let rows = json!([{"user_kib": 1, "kernel_kib": 1}, {"user_kib": 5, "kernel_kib": 4}]);
        assert_eq!(costs.update(&json!({"bench": "idle", "rows": rows})), Some(()));
        assert_eq!(costs, Costs { session_kib: 9.0, ..measured() });
        assert_eq!(costs.update(&json!({"bench": "latency", "rows": rows})), None);
        assert_eq!(costs.update(&json!({"bench": "throughput", "rows": rows})), None);
    }
}
