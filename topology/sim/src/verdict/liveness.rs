//! Checks that faults in a minority of a zone's regions do not stop its multi-region shards.
//!
//! A set of regions is *healthy* while no fault affects one of its regions or a link between two of
//! them.

use std::collections::BTreeMap;
use std::ops::Range;

use topology::World;
use wire::{Durability, RegionId, ShardId};

use super::Evidence;
use crate::fault::Fault;
use crate::observe::millis;

/// The longest time for which a send may wait while a majority of its zone's regions is healthy.
const WAIT_MAX_MS: u64 = 15_000;

/// Describes the send that waited longest with a healthy majority, if it exceeds the bound.
pub(super) fn check_waits(evidence: &Evidence<'_>) -> Option<String> {
    let (world, end_ms) = (&evidence.scenario.world, millis(evidence.cluster.now()));
    let mut sends = evidence.ledger.sends();
    sends.sort_by_key(|send| send.sent_ms);
    let mut last_acks = BTreeMap::new();
    let waits = sends.into_iter().filter_map(|send| {
        let acked_ms = send.acked_ms.unwrap_or(end_ms);
        // The SDK holds a message back until the previous one in its conversation is acknowledged.
        let previous_ms = last_acks.insert((send.conversation, send.sender.clone()), acked_ms);
        let wait = send.sent_ms.max(previous_ms.unwrap_or(0))..acked_ms;
        let healthy_ms = |majority: Vec<RegionId>| {
            // A sender outside the majority depends on its edge and links, but not on its store.
            let is_outside = !majority.contains(&send.region);
            let matters = |fault: &Fault| {
                disturbs(fault, &majority)
                    || (is_outside
                        && !fault.is_store_fault()
                        && fault.regions().contains(&send.region))
            };
            longest_gap(wait.clone(), spans(evidence, matters))
        };
        let waited_ms = majorities(world, &send.conversation.shard).map(healthy_ms).max()?;
        Some((waited_ms, send))
    });
    let (waited_ms, send) = waits.max_by_key(|(waited_ms, _)| *waited_ms)?;
    (waited_ms > WAIT_MAX_MS).then(|| {
        format!(
            "the message that {} sent to {} at {} ms waited {waited_ms} ms with a healthy majority",
            send.sender,
            send.conversation,
            send.sent_ms.saturating_sub(evidence.origin_ms)
        )
    })
}

/// Describes the takeovers of shards whose home had been part of a healthy majority all along.
pub(super) fn check_takeovers(evidence: &Evidence<'_>) -> Vec<String> {
    let world = &evidence.scenario.world;
    let takeovers = evidence.observer.takeovers.iter();
    let needless = takeovers.filter(|it| it.at_ms > evidence.origin_ms).filter(|takeover| {
        let is_undisturbed = |majority: Vec<RegionId>| {
            let mut faults = spans(evidence, |fault| disturbs(fault, &majority));
            majority.contains(&takeover.shard.home) && faults.all(|it| it.start > takeover.at_ms)
        };
        majorities(world, &takeover.shard).any(is_undisturbed)
    });
    needless
        .map(|it| format!("{} took over {}, whose home never failed", it.by, it.shard))
        .collect()
}

/// Returns each smallest majority of the shard's zone, or none unless the shard is multi-region.
fn majorities(world: &World, shard: &ShardId) -> impl Iterator<Item = Vec<RegionId>> {
    let zone =
        world.zone(shard.zone).filter(|_| world.durability_of(shard) == Durability::MultiRegion);
    let regions = zone.map_or(&[][..], |zone| &zone.regions);
    let subsets = (0..1_u32 << regions.len()).map(|bits| {
        let chosen = regions.iter().enumerate().filter(|(n, _)| bits >> n & 1 == 1);
        chosen.map(|(_, region)| *region).collect::<Vec<_>>()
    });
    subsets.filter(|subset| subset.len() == regions.len() / 2 + 1)
}

fn disturbs(fault: &Fault, regions: &[RegionId]) -> bool {
    // A region change restarts every node.
    matches!(fault, Fault::ChangeRegion { .. })
        || fault.regions().iter().all(|region| regions.contains(region))
}

/// Returns the times of the selected faults in order of their start.
fn spans<'a>(
    evidence: &'a Evidence<'_>,
    select: impl Fn(&Fault) -> bool + 'a,
) -> impl Iterator<Item = Range<u64>> + 'a {
    evidence.spans.iter().filter(move |(fault, ..)| select(fault)).map(|(fault, from, to)| {
        // These end with their last step, which is not recorded.
        let is_open = matches!(fault, Fault::ChangeRegion { .. } | Fault::RollingRestart);
        millis(*from)..if is_open { u64::MAX } else { millis(*to) }
    })
}

/// Returns the length of the longest part of `range` that none of the sorted `spans` covers.
fn longest_gap(range: Range<u64>, spans: impl Iterator<Item = Range<u64>>) -> u64 {
    let (mut from, mut longest) = (range.start, 0);
    for span in spans {
        longest = span.start.min(range.end).saturating_sub(from).max(longest);
        from = from.max(span.end);
    }
    range.end.saturating_sub(from).max(longest)
}
