//! Automatically fails over a lost region if its zone limits the acceptable data loss
//! ([`max_rpo`](topology::world::Zone::max_rpo)). One core monitors each region: the first core, by
//! name, of the first live successor region. It fails over a region that it has seen alive and now
//! considers dead. If the possible loss exceeds the zone's limit, it logs one error and leaves the
//! decision to operators. Failback is always manual.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tasks::clock;
use tokio::time::Instant;
use topology::placement::{self, FailedOver};
use topology::world::Zone;
use wire::{RegionId, ShardId, ZoneId};

use super::{Failover, FailoverError, read_each};

/// How long a region must be unreachable before it is considered lost, because gossip can flap.
const LOSS_GRACE: Duration = Duration::from_secs(2);

/// One core's observations of the regions that it monitors.
#[derive(Default)]
pub(super) struct Policy {
    seen_alive: BTreeSet<RegionId>,
    losses: BTreeMap<(ZoneId, RegionId), Loss>,
}

struct Loss {
    detected_at: Instant,
    detected_ms: u64,
    /// Whether the region has been failed over or left to operators.
    is_handled: bool,
}

impl Policy {
    /// Evaluates the policy. `failed_over` contains the regions that are already failed over.
    pub(super) async fn evaluate(&mut self, failover: &Failover, failed_over: &FailedOver) {
        let world = failover.world.clone();
        for zone in world.zones.iter().filter(|zone| zone.regions.contains(&failover.node.region)) {
            let Some(max_rpo) = zone.max_rpo else { continue };
            for region in
                zone.regions.iter().copied().filter(|region| *region != failover.node.region)
            {
                if failover.is_alive(region) {
                    self.seen_alive.insert(region);
                }
                let is_lost = self.seen_alive.contains(&region) && !failover.is_alive(region);
                if !is_lost
                    || failed_over.contains(&(zone.id, region))
                    || !is_monitor_of(failover, zone, region)
                {
                    self.losses.remove(&(zone.id, region));
                    continue;
                }
                let loss = self.losses.entry((zone.id, region)).or_insert_with(|| Loss {
                    detected_at: Instant::now(),
                    detected_ms: clock::unix_ms(),
                    is_handled: false,
                });
                if !loss.is_handled && loss.detected_at.elapsed() >= LOSS_GRACE {
                    match decide(failover, zone, region, loss.detected_ms, max_rpo).await {
                        Ok(()) => loss.is_handled = true,
                        Err(error) => {
                            tracing::debug!(%error, region = region.0, "failed to evaluate the automatic failover, retrying")
                        }
                    }
                }
            }
        }
    }
}

/// Returns whether this core is the one that monitors the region.
fn is_monitor_of(failover: &Failover, zone: &Zone, region: RegionId) -> bool {
    let live = failover.live();
    let Some(shard) = shards(failover, zone, region).first().copied() else { return false };
    let lost = live.clone().with_failed_over(FailedOver::from([(zone.id, region)]));
    let successor = placement::region_order(&failover.world, &shard, &lost)
        .into_iter()
        .find(|other| live.in_region(*other).next().is_some());
    successor == Some(failover.node.region)
        && live.in_region(failover.node.region).next() == Some(&failover.node)
}

fn shards(failover: &Failover, zone: &Zone, region: RegionId) -> Vec<ShardId> {
    let shards = failover.shards(region).unwrap_or_default();
    shards.into_iter().filter(|shard| shard.zone == zone.id).collect()
}

/// Fails over the region if the possible loss is within `max_rpo`, and otherwise leaves the
/// decision to operators.
async fn decide(
    failover: &Failover,
    zone: &Zone,
    region: RegionId,
    detected_ms: u64,
    max_rpo: Duration,
) -> Result<(), FailoverError> {
    let shards = shards(failover, zone, region);
    let estimates = read_each(&shards, |shard| failover.estimate(shard)).await?;
    let since_ms =
        estimates.iter().map(|it| it.since_ms).chain([Some(detected_ms)]).min().flatten();
    let missing =
        since_ms.map(|since_ms| Duration::from_millis(detected_ms.saturating_sub(since_ms)));
    if missing.is_some_and(|missing| missing <= max_rpo) {
        failover.record_decision(&shards, region, true).await?;
        metrics::counter!("hearth_automatic_failovers_total").increment(1);
        tracing::warn!(
            region = region.0,
            zone = zone.name,
            ?missing,
            ?max_rpo,
            "failed over automatically, within the zone's max_rpo_s"
        );
    } else {
        tracing::error!(
            region = region.0,
            zone = zone.name,
            ?missing,
            ?max_rpo,
            "region lost, and more may be missing than max_rpo_s allows: an operator must decide \
             (hearth region failover)"
        );
    }
    Ok(())
}
