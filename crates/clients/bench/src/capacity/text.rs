//! Formats an estimate for the terminal.

use std::collections::BTreeSet;

use super::limits::{Basis, Fit, Scope};
use super::{
    CHANGES_PER_MESSAGE, Costs, DAY_S, Options, Requirements, SHARD_CHANGES_PER_S,
    SHARD_FRAMES_PER_S, STORE_REQUESTS_PER_FRAME, STORE_REQUESTS_PER_MESSAGE,
    STORE_REQUESTS_PER_SHARD,
};

/// The largest plan for which a team's server is suggested.
const TEAM_USERS: f64 = 1_000.0;
const TEAM_MESSAGES_PER_DAY: f64 = 100_000.0;

pub(super) fn report(fit: &Fit, options: &Options, costs: &Costs, needs: &Requirements) -> String {
    [
        verdict(fit, options),
        limits(fit),
        requirements(fit, options, needs),
        assumptions(options, costs, needs),
    ]
    .join("\n\n")
}

fn verdict(fit: &Fit, options: &Options) -> String {
    let Some(name) = &fit.first_exceeded else {
        let mut text = String::from("The plan fits in one zone (derived).");
        if options.users <= TEAM_USERS && options.messages_per_day <= TEAM_MESSAGES_PER_DAY {
            text.push_str(
                "\nOne machine is enough for it: see `hearth up --url`, which runs a team's server.\n\
                 The nodes below are needed only to stay available when a machine fails.",
            );
        }
        return text;
    };
    let [zones, users, meshes, each] =
        [fit.zones, fit.users_per_zone, fit.meshes, fit.zones / fit.meshes].map(number);
    let layout = if fit.meshes > 1.0 {
        format!("{each} in each of {meshes} separate meshes")
    } else {
        "in one mesh".into()
    };
    let exceeded = || fit.limits.iter().filter(|it| it.ratio() > 1.0);
    let (problem, needs) = if exceeded().all(|it| matches!(it.basis, Basis::Measured)) {
        (
            "may fit in one zone, but is larger than any that was tested",
            "At the tested size, it needs",
        )
    } else {
        ("does not fit in one zone", "It needs")
    };
    let mut lines = vec![
        format!("The plan {problem}. First limit exceeded: {name}."),
        format!("{needs} {zones} zones of {users} users, {layout} (derived)."),
    ];
    if options.tenants < fit.zones {
        lines.push(format!(
            "A tenant cannot span zones, so that takes {zones} tenants instead of {}.\n\
             Users of different tenants cannot message each other.",
            number(options.tenants)
        ));
    } else {
        lines.push("A tenant cannot span zones, so the largest one must fit in one zone.".into());
    }
    let remedies = BTreeSet::from_iter(fit.limits.iter().filter_map(|it| it.remedy.as_deref()));
    let remedies = Vec::from_iter(remedies);
    if !remedies.is_empty() {
        lines.push(format!("\nTo exceed fewer limits:\n  {}", remedies.join("\n  ")));
    }
    let fixed: Vec<_> = exceeded().filter(|it| it.remedy.is_none()).map(|it| &*it.name).collect();
    if !fixed.is_empty() {
        lines.push(format!("\nExceeded limits without a simple remedy:\n  {}", fixed.join("\n  ")));
    }
    lines.join("\n")
}

fn limits(fit: &Fit) -> String {
    let row = |[name, scope, basis, limit, needed, ratio, divided]: [&str; 7]| {
        let row = format!("\n  {name:<42}{scope:<6}{basis:<8}{limit:>14}{needed:>14}{ratio:>8}");
        if fit.zones > 1.0 { format!("{row}{divided:>14}") } else { row }
    };
    let mut text = String::from("Limits, in the order in which they are reached:");
    text += &row(["limit", "per", "basis", "maximum", "in one zone", "ratio", "once divided"]);
    for it in &fit.limits {
        let scope = match it.scope {
            Scope::Zone => "zone",
            Scope::Mesh => "mesh",
        };
        let basis = match it.basis {
            Basis::Measured => "measured",
            Basis::Derived => "derived",
        };
        let [limit, needed, divided] = [it.limit, it.needed, it.divided].map(number);
        let ratio = format!(" {:.2}", it.ratio());
        text += &row([&it.name, scope, basis, &limit, &needed, &ratio, &divided]);
    }
    text
}

fn requirements(fit: &Fit, options: &Options, needs: &Requirements) -> String {
    let line = |name: &str, each: &str, all: &str| {
        let line = format!("\n  {name:<28}{each:>14}");
        if fit.meshes > 1.0 { format!("{line}{all:>16}") } else { line }
    };
    let row = |name: &str, value: f64, unit: fn(f64) -> String| {
        line(name, &unit(value), &unit(value * fit.meshes))
    };
    let mut text = match options.regions {
        1 => String::from("Requirements for a single region (derived):"),
        n => format!("Requirements for each of {n} regions, if one may be lost (derived):"),
    };
    if fit.meshes > 1.0 {
        text += &line("", "each mesh", "all meshes");
    }
    text.extend([
        row("messages/s at peak", needs.messages_per_s, number),
        row("sessions", needs.sessions, number),
        row("edge nodes", needs.edges, number),
        row("  CPUs in use", needs.edge_cpus, number),
        row("  memory for sessions", needs.session_memory_gib * 2_f64.powi(30), bytes),
        row("core nodes", needs.cores, number),
        row("  CPUs in use", needs.core_cpus, number),
        line("`shards` of each zone", &number(needs.shards), &number(needs.shards)),
        row("store requests/s", needs.store_requests_per_s, number),
        row("disk per store replica", needs.disk_tib * 2_f64.powi(40), bytes),
        row("traffic to clients", needs.egress_gbit_per_s * 1e9, bit_rate),
        row("traffic to other regions", needs.ocean_gbit_per_s * 1e9, bit_rate),
    ]);
    if needs.needs_database_snapshots {
        text += "\nThe zone is too large for `hearth backup` to copy in a week: use several zones.";
    }
    text
}

fn assumptions(options: &Options, costs: &Costs, needs: &Requirements) -> String {
    let Options { peak, online, receivers, history_days, node_cpus, .. } = options;
    let (conversations, founding_shards) =
        (options.conversations, options.founding_shards.unwrap_or(needs.shards));
    let Requirements { edge_cpu_us, core_cpu_us, .. } = needs;
    let Costs { delivery_cpu_us, session_kib, .. } = costs;
    let Costs { delivery_bytes, crossing_bytes, history_bytes, log_bytes, .. } = costs;
    let [mean, edge_sessions, backup_rate] =
        [options.messages_per_day / DAY_S, options.edge_sessions, options.backup_rate].map(number);
    let percent = options.utilisation * 100.0;
    format!(
        "Assumptions:
  {mean} messages per second on average, {peak} times that at peak; {receivers} receivers per message, spread over all regions
  {online} sessions per user, {edge_sessions} per edge; {node_cpus} CPUs per node at {percent:.0} % utilisation; {history_days} days of history
  {conversations} conversations per user; {founding_shards} founding shards (a world that sets none has 4)
  a backup copies {backup_rate} messages per second; for a database cluster, treat the default as an upper bound

Unit costs (measured):
  per message: {edge_cpu_us:.0} us of edge CPU, {core_cpu_us:.0} us of core CPU per change at each node's rate; {history_bytes:.0} bytes of history, {log_bytes:.0} of log, {crossing_bytes:.0} per cross-region transfer
  per message with its receipts, pushes and reads: {CHANGES_PER_MESSAGE} changes, {STORE_REQUESTS_PER_MESSAGE} store requests apart from frames
  per delivery: {delivery_cpu_us:.1} us, {delivery_bytes:.0} bytes; per session: {session_kib:.1} KiB

Unit costs (derived):
  store: {STORE_REQUESTS_PER_FRAME} requests per frame in every region, and {STORE_REQUESTS_PER_SHARD} per second for each shard
  per shard: up to {SHARD_CHANGES_PER_S} changes and {SHARD_FRAMES_PER_S} frames per second

Not included:
  the CPUs of database servers and services, core caches, presence, and the links between nodes, which grow with their number
  the disk that cold history saves (`archive_after_days`)
  two limits of the database: a purge repairs and compacts every server, and every frame reads a shared partition of `shard_fence`
The built-in costs and backup rate were measured on a machine with two CPUs and the embedded store."
    )
}

/// Formats a number as `0.09`, `12.5`, `588,235` or `14.6 trillion`.
fn number(value: f64) -> String {
    let whole = value.round();
    if whole >= 1e6 {
        scaled(whole / 1e6, 1e3, &["million", "billion", "trillion"])
    } else if whole >= 1e3 {
        format!("{},{:03}", (whole / 1e3).floor(), whole % 1e3)
    } else if value >= 100.0 || value == 0.0 {
        whole.to_string()
    } else if value >= 0.01 {
        let precision = if value >= 1.0 { 10.0 } else { 100.0 };
        ((value * precision).round() / precision).to_string()
    } else {
        "under 0.01".into()
    }
}

fn bytes(value: f64) -> String {
    scaled(value, 1_024.0, &["bytes", "KiB", "MiB", "GiB", "TiB", "PiB"])
}

fn bit_rate(value: f64) -> String {
    scaled(value, 1e3, &["bit/s", "kbit/s", "Mbit/s", "Gbit/s"])
}

fn scaled(value: f64, step: f64, units: &[&str]) -> String {
    if value >= step && units.len() > 1 {
        scaled(value / step, step, &units[1..])
    } else {
        format!("{} {}", number(value), units[0])
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::options;
    use super::super::{estimate, measured};
    use super::*;

    fn output(line: &str) -> String {
        let (options, costs) = (options(line), measured());
        let fit = Fit::new(&options, &costs).unwrap();
        report(&fit, &options, &costs, &estimate(&fit.mesh(&options), &costs))
    }

    #[test]
    fn numbers_have_separators_or_units() {
        let texts = [0.0, 0.001, 0.087, 999.6, 12_005.0, 14.6e12].map(number);
        assert_eq!(texts, ["0", "under 0.01", "0.09", "1,000", "12,005", "14.6 trillion"]);
    }

    #[test]
    fn a_small_plan_gets_small_units_and_the_team_server() {
        let text = output("--users 200 --messages-per-day 5000 --regions 1");
        assert!(text.contains("hearth up --url") && text.contains("655 MiB"), "{text}");
    }

    #[test]
    fn an_untested_size_is_not_called_a_misfit() {
        let text = output("--users 1e6 --messages-per-day 20e6 --tenants 20000");
        assert!(text.starts_with("The plan may fit in one zone, but"), "{text}");
    }

    #[test]
    fn the_guide_shows_the_result_for_500_million_users() {
        let text = output("--users 500e6 --messages-per-day 40e9");
        let (text, _) = text.split_once("\nAssumptions").unwrap();
        assert!(include_str!("../../../../../docs/guides/capacity.md").contains(text), "{text}");
    }
}
