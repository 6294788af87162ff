//! Reads a `[[fault]]` section and resolves its region and node names in the world.

use config::{Diagnostics, Kind, Located, Section as _, Table, suggest};
use topology::World;
use topology::region_change::Direction;
use wire::{NodeId, RegionId};

use super::{millis, seconds};
use crate::fault::{CutDirection, CutTraffic, Fault, ScheduledFault};

config::section! {
    /// The keys of all fault kinds. [`KINDS`] selects those of one kind.
    pub(super) struct FaultKeys {
        /// Start time, in seconds after the load begins.
        at: Option<Located<f64>> = required("10.0") in 0..=3_600,
        /// Duration in seconds.
        duration as "for": Option<Located<f64>> = optional("15.0") in 0.001..=3_600.0,
        /// The kind of fault.
        kind: Option<Located<String>> = required(r#""lose-region""#),
        /// The affected node.
        node: Option<Located<String>> = optional(r#""eu-west/core/1""#),
        /// The affected region.
        region: Option<Located<String>> = optional(r#""eu-west""#),
        /// The two regions that the affected link connects.
        between: Option<Located<Vec<Located<String>>>> = optional(r#"["eu-west", "us-east"]"#),
        /// "both", or "one" to drop only packets from the first region to the second.
        ways: CutDirection = default(r#""both""#),
        /// The affected traffic: "all", "mesh" (including clients) or "store".
        what: CutTraffic = default(r#""all""#),
        /// The affected fraction.
        share: Option<f64> = optional("0.2") in 0..=1,
        /// Speed of the clock relative to real time.
        rate: f64 = default("1.0") in 0.5..=2.0,
        /// Size of the wall clock jump.
        jump_ms: i64 = default("0") in -86_400_000..=86_400_000,
        /// One-way delay that is added to the link.
        extra_ms: Option<u64> = optional("200") in 1..=60_000,
        /// Duration of each disk sync.
        sync_ms: Option<u64> = optional("300") in 1..=60_000,
        /// Delay of late writes or slow store operations.
        by_ms: Option<u64> = optional("3000") in 1..=600_000,
        /// If not zero, only writes of more bytes are slow.
        above_bytes: usize = default("0") in 0..=1_048_576,
        /// Interval at which each client reconnects.
        every_ms: Option<u64> = optional("800") in 10..=3_600_000,
        /// Whether unsynced data is lost as well.
        power_loss: bool = default("false"),
    }
}

pub(super) const COMMON_KEYS: [&str; 3] = ["at", "for", "kind"];

/// Each fault kind with its own keys. Those that have no default are required.
pub(super) const KINDS: &[(&str, &[&str])] = &[
    ("kill", &["node"]),
    ("power-loss", &["node"]),
    ("pause", &["node"]),
    ("clock", &["node", "rate", "jump_ms"]),
    ("shut-out", &["node"]),
    ("no-store", &["node"]),
    ("slow-store", &["node", "by_ms", "above_bytes"]),
    ("liar", &["node"]),
    ("drain", &["node"]),
    ("lose-region", &["region"]),
    ("fail-over", &["region"]),
    ("drain-region", &["region"]),
    ("add-region", &["region"]),
    ("remove-region", &["region"]),
    ("cut", &["between", "ways", "what"]),
    ("loss", &["between", "share"]),
    ("delay", &["between", "extra_ms"]),
    ("replica-down", &["region", "power_loss"]),
    ("slow-disk", &["region", "sync_ms"]),
    ("late-writes", &["region", "share", "by_ms"]),
    ("diverge", &["region", "share"]),
    ("flap", &["region", "every_ms"]),
    ("rolling-restart", &[]),
];

/// All faults must end by `deadline_ms`. If the world or the deadline is `None` because of an
/// earlier error, the checks that need it are skipped.
pub(super) fn read(
    table: &Table<'_>,
    world: Option<&World>,
    deadline_ms: Option<u64>,
) -> Option<ScheduledFault> {
    let (keys, errors) = (FaultKeys::read(table)?, table.errors());
    if let (Some(at), Some(deadline_ms)) = (&keys.at, deadline_ms) {
        check_deadline(at, keys.duration.as_ref(), deadline_ms, errors);
    }
    let known = keys.kind.as_ref().and_then(|kind| {
        let known = KINDS.iter().find(|(name, _)| *name == kind.value);
        if known.is_none() {
            report_unknown("fault kind", kind, KINDS.iter().map(|(name, _)| *name), errors);
        }
        known
    });
    let Some(&(kind, kind_keys)) = known else {
        table.reject_unknown(&FaultKeys::FIELDS.iter().map(|field| field.key).collect::<Vec<_>>());
        return None;
    };
    table.reject_unknown(&[&COMMON_KEYS, kind_keys].concat());
    for field in FaultKeys::FIELDS {
        if kind_keys.contains(&field.key) && matches!(field.kind, Kind::Optional(_)) {
            table.require(field);
        }
    }
    if kind == "clock" && !table.contains("rate") && !table.contains("jump_ms") {
        table.error(
            "a clock fault needs rate or jump_ms",
            "example: rate = 1.1, or jump_ms = -5000",
        );
    }
    let fault = fault(kind, &keys, world, errors)?;
    let for_ms = keys.duration.map(|duration| millis(*duration));
    Some(ScheduledFault { at_ms: millis(*keys.at?), for_ms, fault })
}

fn check_deadline(
    at: &Located<f64>,
    duration: Option<&Located<f64>>,
    deadline_ms: u64,
    errors: &Diagnostics,
) {
    let (at_ms, deadline) = (millis(at.value), seconds(deadline_ms));
    if at_ms >= deadline_ms {
        let problem =
            format!("the fault starts at {} s, but faults must end by {deadline} s", **at);
        errors.add(at.line, problem, "start it earlier, increase seconds, or decrease quiet_s");
    } else if let Some(duration) = duration
        && at_ms + millis(duration.value) > deadline_ms
    {
        let (end, max) = (seconds(at_ms + millis(duration.value)), seconds(deadline_ms - at_ms));
        let problem = format!("the fault ends at {end} s, but faults must end by {deadline} s");
        errors.add(
            duration.line,
            problem,
            format!("use for = {max}, remove it, or increase seconds"),
        );
    }
}

fn fault(
    kind: &str,
    keys: &FaultKeys,
    world: Option<&World>,
    errors: &Diagnostics,
) -> Option<Fault> {
    // Names are resolved before any other `?`, so that their errors are always reported.
    let node = || find_node(world?, keys.node.as_ref()?, errors);
    let region = || find_region(world?, keys.region.as_ref()?, errors);
    let link = || find_link(world, keys.between.as_ref()?, errors);
    let FaultKeys { ways, what, share, rate, jump_ms, power_loss, above_bytes, .. } = *keys;
    Some(match kind {
        "kill" => Fault::Kill { node: node()? },
        "power-loss" => Fault::PowerLoss { node: node()? },
        "pause" => Fault::Pause { node: node()? },
        "clock" => Fault::Clock { node: node()?, rate, jump_ms },
        "shut-out" => Fault::Isolate { node: node()? },
        "no-store" => Fault::NoStore { node: node()? },
        "slow-store" => Fault::SlowStore { node: node()?, delay_ms: keys.by_ms?, above_bytes },
        "liar" => Fault::FalseGossip { node: node()? },
        "drain" => Fault::Drain { node: node()? },
        "lose-region" => Fault::LoseRegion { region: region()? },
        "fail-over" => Fault::FailOver { region: region()? },
        "drain-region" => Fault::DrainRegion { region: region()? },
        "add-region" => Fault::ChangeRegion { region: region()?, direction: Direction::Add },
        "remove-region" => Fault::ChangeRegion { region: region()?, direction: Direction::Remove },
        "cut" => link().map(|(a, b)| Fault::Cut { a, b, direction: ways, traffic: what })?,
        "loss" => link().zip(share).map(|((a, b), share)| Fault::Loss { a, b, share })?,
        "delay" => {
            let (a, b) = link()?;
            Fault::Delay { a, b, extra_ms: keys.extra_ms? }
        }
        "replica-down" => Fault::ReplicaDown { region: region()?, power_loss },
        "slow-disk" => Fault::SlowDisk { region: region()?, sync_ms: keys.sync_ms? },
        "late-writes" => {
            Fault::LateWrites { region: region()?, share: share?, delay_ms: keys.by_ms? }
        }
        "diverge" => Fault::Diverge { region: region()?, share: share? },
        "flap" => Fault::Flap { region: region()?, every_ms: keys.every_ms? },
        "rolling-restart" => Fault::RollingRestart,
        _ => return None,
    })
}

fn find_region(world: &World, name: &Located<String>, errors: &Diagnostics) -> Option<RegionId> {
    let known = world.region_by_name(name).map(|region| region.id);
    if known.is_none() {
        report_unknown(
            "region",
            name,
            world.regions.iter().map(|region| region.name.as_str()),
            errors,
        );
    }
    known
}

fn find_link(
    world: Option<&World>,
    between: &Located<Vec<Located<String>>>,
    errors: &Diagnostics,
) -> Option<(RegionId, RegionId)> {
    match between.as_slice() {
        [a, b] if a.value != b.value => {
            find_region(world?, a, errors).zip(find_region(world?, b, errors))
        }
        _ => {
            let hint = "example: between = [\"eu-west\", \"us-east\"]";
            errors.add(between.line, "\"between\" must list two different regions", hint);
            None
        }
    }
}

/// Accepts `eu-west/core/1` as well as `r1/core/1`, which is how node IDs are printed.
fn find_node(world: &World, name: &Located<String>, errors: &Diagnostics) -> Option<NodeId> {
    let nodes = world.nodes();
    let names: Vec<String> = nodes.iter().map(|node| world.name_of(node)).collect();
    let mut named = nodes.into_iter().zip(&names);
    let known =
        named.find(|(node, full_name)| name.value == **full_name || name.value == node.to_string());
    if known.is_none() {
        report_unknown("node", name, names.iter().map(String::as_str), errors);
    }
    known.map(|(node, _)| node)
}

fn report_unknown<'a>(
    label: &str,
    name: &Located<String>,
    known: impl Iterator<Item = &'a str>,
    errors: &Diagnostics,
) {
    let known: Vec<&str> = known.collect();
    let hint = suggest(name, known.iter().copied());
    let hint = hint.unwrap_or_else(|| format!("use one of {}", known.join(", ")));
    errors.add(name.line, format!("unknown {label} \"{}\"", name.value), hint);
}
