//! Computes the statistics of an [`Outcome`] from the data of a run.

use std::time::Duration;

use hdrhistogram::Histogram;
use topology::World;
use wire::{Durability, RegionId};

use super::Evidence;
use crate::fault::Fault;
use crate::hooks;
use crate::ledger::SendRecord;
use crate::observe::{DurabilityScope, RegionOutage, millis};
use crate::outcome::{
    ClassIncident, Counts, FaultSpan, Incident, Latency, LinkInfo, Outcome, RegionClients,
    RegionInfo, Second, Violation,
};

/// Upper bound of the latency histogram in milliseconds.
const LATENCY_MAX_MS: u64 = 3_600_000;

/// Builds the outcome of a run.
pub(super) fn outcome(
    evidence: &Evidence<'_>,
    broken: Vec<Violation>,
    mut counts: Counts,
) -> Outcome {
    let scenario = evidence.scenario;
    let sends = evidence.ledger.sends();
    counts.packets = evidence.cluster.fabric.sent();
    counts.takeovers = evidence.observer.takeovers.len() as u64;
    let changes = evidence.logs.values().flatten();
    counts.automatic_moves = changes.filter(|it| super::is_automatic_move(it)).count() as u64;
    Outcome {
        scenario: scenario.name.clone(),
        about: scenario.about.clone(),
        world: scenario.world.name.clone(),
        seed: evidence.seed,
        hash: format!("{:016x}", evidence.cluster.fabric.digest()),
        virtual_ms: millis(evidence.cluster.now()),
        cpu_ms: millis(hooks::thread_cpu_time()),
        held: broken.is_empty(),
        broken,
        regions: regions(evidence),
        links: links(evidence),
        faults: evidence
            .spans
            .iter()
            .map(|(fault, from, to)| span(evidence, fault, *from, *to))
            .collect(),
        incidents: evidence
            .observer
            .outages
            .iter()
            .map(|outage| incident(evidence, outage, &sends))
            .collect(),
        clients: clients(evidence, &sends),
        seconds: seconds(evidence, &sends),
        counts,
        timeline: evidence.ledger.timeline.entries(),
    }
}

fn regions(evidence: &Evidence<'_>) -> Vec<RegionInfo> {
    let world = &evidence.scenario.world;
    let regions = world.regions.iter().map(|region| RegionInfo {
        name: region.name.clone(),
        lat: region.lat,
        lon: region.lon,
        zones: world.zones_of(region.id).map(|zone| zone.name.clone()).collect(),
        cores: region.cores,
        edges: region.edges,
    });
    regions.collect()
}

fn links(evidence: &Evidence<'_>) -> Vec<LinkInfo> {
    let world = &evidence.scenario.world;
    let mut links = Vec::new();
    for (n, a) in world.regions.iter().enumerate() {
        for b in &world.regions[n + 1..] {
            let delay_ms = world.delay(a.id, b.id).as_secs_f64() * 1_000.0;
            links.push(LinkInfo { a: a.name.clone(), b: b.name.clone(), delay_ms });
        }
    }
    links
}

fn span(evidence: &Evidence<'_>, fault: &Fault, from: Duration, to: Duration) -> FaultSpan {
    let world = &evidence.scenario.world;
    FaultSpan {
        what: fault.describe(world),
        regions: fault.regions().iter().map(|region| world.region_name(*region)).collect(),
        is_link: matches!(fault, Fault::Cut { .. } | Fault::Loss { .. } | Fault::Delay { .. }),
        from_ms: millis(from).saturating_sub(evidence.origin_ms),
        to_ms: millis(to).saturating_sub(evidence.origin_ms),
    }
}

fn incident(evidence: &Evidence<'_>, outage: &RegionOutage, sends: &[SendRecord]) -> Incident {
    let world = &evidence.scenario.world;
    let since = |at: u64| at.saturating_sub(outage.from_ms);
    let homed = world.shards_homed_in(outage.region);
    let mut scopes: Vec<DurabilityScope> =
        homed.iter().map(|shard| (world.durability_of(shard), shard.zone)).collect();
    scopes.sort_by_key(|(class, zone)| (*class == Durability::Region, *zone));
    scopes.dedup();
    Incident {
        region: world.region_name(outage.region),
        kind: if outage.is_drain { "drained" } else { "lost" }.into(),
        from_ms: outage.from_ms.saturating_sub(evidence.origin_ms),
        to_ms: outage.to_ms.map(|at| at.saturating_sub(evidence.origin_ms)),
        detection_ms: outage.detected_ms.map(since),
        takeover_ms: outage
            .served_ms
            .map(|at| at.saturating_sub(outage.detected_ms.unwrap_or(outage.from_ms))),
        classes: scopes
            .into_iter()
            .map(|scope| class_incident(world, outage, scope, sends))
            .collect(),
    }
}

fn class_incident(
    world: &World,
    outage: &RegionOutage,
    scope: DurabilityScope,
    sends: &[SendRecord],
) -> ClassIncident {
    let is_in_scope = |sent: &&SendRecord| {
        let shard = sent.conversation.shard;
        shard.home == outage.region && (world.durability_of(&shard), shard.zone) == scope
    };
    let matching: Vec<&SendRecord> = sends.iter().filter(is_in_scope).collect();
    let from = outage.from_ms;
    // The affected sends were in flight when the incident began or were started during it.
    let to = outage.to_ms.unwrap_or(u64::MAX);
    let affected = matching
        .iter()
        .filter(|sent| sent.sent_ms <= to && sent.acked_ms.is_none_or(|acked| acked >= from));
    let latencies = affected.clone().filter_map(|sent| latency_ms(sent));
    let after =
        matching.iter().filter(|sent| sent.sent_ms >= from).filter_map(|sent| sent.acked_ms);
    let (at_risk, rpo_ms) = outage.at_risk.get(&scope).copied().unwrap_or_default();
    ClassIncident {
        durability: match world.zone(scope.1).filter(|_| world.zones.len() > 1) {
            Some(zone) => format!("{}, zone {}", scope.0, zone.name),
            None => scope.0.to_string(),
        },
        pause_ms: latencies.max(),
        backlog: peak_backlog(affected.copied()),
        at_risk,
        rpo_ms,
        rto_ms: after.min().map(|acked| acked.saturating_sub(from)),
    }
}

/// Returns the peak number of these sends that were unacknowledged at the same time.
fn peak_backlog<'a>(sends: impl Iterator<Item = &'a SendRecord>) -> u64 {
    let mut deltas: Vec<(u64, i64)> = Vec::new();
    for sent in sends {
        deltas.push((sent.sent_ms, 1));
        deltas.extend(sent.acked_ms.map(|acked| (acked, -1)));
    }
    deltas.sort_unstable();
    let (mut backlog, mut peak) = (0_i64, 0);
    for (_, delta) in deltas {
        backlog += delta;
        peak = peak.max(backlog);
    }
    peak.unsigned_abs()
}

fn clients(evidence: &Evidence<'_>, sends: &[SendRecord]) -> Vec<RegionClients> {
    let first = evidence.spans.iter().map(|(_, from, _)| millis(*from)).min().unwrap_or(u64::MAX);
    let last = evidence.spans.iter().map(|(_, _, to)| millis(*to)).max().unwrap_or(u64::MAX);
    let reconnects = evidence.ledger.reconnects();
    let of_region = |region: RegionId| {
        let matching: Vec<&SendRecord> =
            sends.iter().filter(|sent| sent.region == region).collect();
        let phase = |name: &str, is_in: &dyn Fn(u64) -> bool| {
            latency(name, matching.iter().filter(|sent| is_in(sent.sent_ms)).copied())
        };
        RegionClients {
            region: evidence.scenario.world.region_name(region),
            latency: vec![
                phase("before", &|at| at < first),
                phase("during", &|at| at >= first && at <= last),
                phase("after", &|at| at > last),
            ],
            longest_pause_ms: matching
                .iter()
                .filter_map(|sent| latency_ms(sent))
                .max()
                .unwrap_or(0),
            reconnects: reconnects.get(&region).copied().unwrap_or(0),
        }
    };
    evidence.scenario.world.regions.iter().map(|region| of_region(region.id)).collect()
}

fn latency_ms(sent: &SendRecord) -> Option<u64> {
    Some(sent.acked_ms?.saturating_sub(sent.sent_ms))
}

fn latency<'a>(phase: &str, sends: impl Iterator<Item = &'a SendRecord>) -> Latency {
    let mut latencies = histogram();
    sends.filter_map(latency_ms).for_each(|wait| latencies.saturating_record(wait));
    Latency {
        phase: phase.into(),
        count: latencies.len(),
        p50_ms: latencies.value_at_quantile(0.5) as f64,
        p99_ms: latencies.value_at_quantile(0.99) as f64,
        max_ms: latencies.max() as f64,
    }
}

fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_MAX_MS, 3)
        .expect("three significant digits are a valid precision")
}

fn seconds(evidence: &Evidence<'_>, sends: &[SendRecord]) -> Vec<Second> {
    let seconds = evidence.observer.waiting.iter().enumerate().map(|(n, waiting)| {
        let at_ms = n as u64 * 1_000;
        let within =
            |at: u64| (at_ms..at_ms + 1_000).contains(&at.saturating_sub(evidence.origin_ms));
        let acked = sends.iter().filter(|sent| sent.acked_ms.is_some_and(within));
        let latencies = latency("", acked);
        Second {
            at_ms,
            sent: sends.iter().filter(|sent| within(sent.sent_ms)).count() as u64,
            acked: latencies.count,
            p50_ms: latencies.p50_ms,
            max_ms: latencies.max_ms,
            waiting: *waiting,
        }
    });
    seconds.collect()
}
