//! What this node has lost sight of: a region of the mesh, a datacenter of the store, the store's
//! redundancy.
//!
//! Each is a line at WARN when it is lost, and another when it is back, so that a log of warnings
//! shows both ends. Its gauge exists from the start and is 1 while it is there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ::store::scylla::Scylla;
use metrics::Gauge;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use topology::Addresses;
use topology::World;
use wire::{Durability, RegionId, ZoneId};

use crate::assembly::Node;

/// How often it looks.
const INTERVAL: Duration = Duration::from_secs(1);
/// What is gone for so long is lost. A connection that is made again takes less.
const LOST_AFTER: Duration = Duration::from_secs(3);
/// What has not been there since this node's start has so long to appear.
const START_GRACE: Duration = Duration::from_secs(30);

/// What is lost now, as remarks.
#[derive(Default)]
pub(super) struct Outages(Mutex<BTreeSet<String>>);

impl Outages {
    pub(super) fn remarks(&self) -> Vec<String> {
        self.lock().iter().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One thing that can be lost.
struct Monitored {
    gauge: Gauge,
    remark: String,
    is_lost: bool,
    /// Or since when it is looked for.
    seen_at: Instant,
    timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Lost,
    Back,
}

impl Monitored {
    fn new(gauge: Gauge, remark: String, now: Instant) -> Self {
        gauge.set(1.0);
        Self { gauge, remark, is_lost: false, seen_at: now, timeout: START_GRACE }
    }

    fn look(&mut self, is_there: bool, outages: &Outages, now: Instant) -> Option<Change> {
        if is_there {
            (self.seen_at, self.timeout) = (now, LOST_AFTER);
        }
        let is_lost = !is_there && now - self.seen_at >= self.timeout;
        if is_lost == self.is_lost {
            return None;
        }
        self.is_lost = is_lost;
        self.gauge.set(if is_lost { 0.0 } else { 1.0 });
        if is_lost {
            outages.lock().insert(self.remark.clone());
            Some(Change::Lost)
        } else {
            outages.lock().remove(&self.remark);
            Some(Change::Back)
        }
    }
}

/// Looks for a living node in every region that `nodes.toml` names.
pub(super) async fn watch_regions(
    node: Node,
    world: Arc<World>,
    addresses: watch::Receiver<Arc<Addresses>>,
    outages: Arc<Outages>,
    stop: CancellationToken,
) {
    let mut regions: BTreeMap<RegionId, Monitored> = BTreeMap::new();
    let membership = node.mesh.membership();
    let look = |now| {
        let named: BTreeSet<_> = addresses.borrow().iter().map(|(id, _)| id.region).collect();
        let living: BTreeSet<_> = membership.borrow().nodes.keys().map(|id| id.region).collect();
        for id in named {
            let name = world.region_name(id);
            let sight = regions.entry(id).or_insert_with(|| {
                let gauge = metrics::gauge!("hearth_region_reachable", "region" => name.clone());
                Monitored::new(gauge, format!("mesh: region {name} is lost"), now)
            });
            match sight.look(id == node.id.region || living.contains(&id), &outages, now) {
                Some(Change::Lost) => tracing::warn!(
                    region = name,
                    "region lost: none of its nodes answers. Its multi-region conversations go on in the next region, its single-region ones wait for it or for `hearth region failover`"
                ),
                Some(Change::Back) => tracing::warn!(region = name, "region is back"),
                None => {}
            }
        }
    };
    again_and_again(look, stop).await;
}

/// Looks for a server that answers in every datacenter that the configuration names, and for what
/// the next failure would stop.
pub(super) async fn watch_store(
    store: Scylla,
    world: Arc<World>,
    named: Vec<String>,
    outages: Arc<Outages>,
    stop: CancellationToken,
) {
    let mut datacenters: BTreeMap<String, Monitored> = BTreeMap::new();
    let mut redundancy: BTreeMap<(ZoneId, Durability), Monitored> = BTreeMap::new();
    let look = |now| {
        let there = store.datacenters();
        for name in &named {
            let sight = datacenters.entry(name.clone()).or_insert_with(|| {
                let gauge =
                    metrics::gauge!("hearth_store_datacenter_reachable", "datacenter" => name.clone());
                Monitored::new(gauge, format!("store: datacenter {name} is lost"), now)
            });
            let answers = there.get(name).is_some_and(|servers| servers.up > 0);
            match sight.look(answers, &outages, now) {
                Some(Change::Lost) => tracing::warn!(
                    datacenter = name,
                    "datacenter of the store lost: none of its servers answers. Single-region conversations of its region wait; all others go on while a quorum answers"
                ),
                Some(Change::Back) => {
                    tracing::warn!(datacenter = name, "datacenter of the store is back");
                }
                None => {}
            }
        }
        for (zone, durability, is_kept) in store.redundancy(&there) {
            let name = world.zone(zone).map(|zone| zone.name.to_string()).unwrap_or_default();
            let sight = redundancy.entry((zone, durability)).or_insert_with(|| {
                let gauge = metrics::gauge!(
                    "hearth_store_redundant", "zone" => name.clone(), "durability" => durability.to_string()
                );
                Monitored::new(
                    gauge,
                    format!("store: the next failure stops {durability} conversations of zone {name}"),
                    now,
                )
            });
            match sight.look(is_kept, &outages, now) {
                Some(Change::Lost) => tracing::warn!(
                    zone = name,
                    %durability,
                    "redundancy lost: the next failure of the store stops acknowledgements. Until then they go on"
                ),
                Some(Change::Back) => {
                    tracing::warn!(zone = name, %durability, "redundancy is back");
                }
                None => {}
            }
        }
    };
    again_and_again(look, stop).await;
}

async fn again_and_again(mut look: impl FnMut(Instant), stop: CancellationToken) {
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = tick.tick() => look(Instant::now()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blink_is_no_loss_and_each_loss_is_told_once_at_both_ends() {
        let (outages, mut now) = (Outages::default(), Instant::now());
        let mut sight = Monitored::new(Gauge::noop(), "it is lost".to_owned(), now);
        let mut look = |is_there, seconds| {
            now += Duration::from_secs(seconds);
            sight.look(is_there, &outages, now)
        };
        assert_eq!(look(false, 29), None, "it may still be starting");
        assert_eq!(look(true, 0), None);
        assert_eq!(look(false, 2), None);
        assert_eq!(look(true, 0), None);
        assert_eq!(look(false, 3), Some(Change::Lost));
        assert_eq!(outages.remarks(), ["it is lost"]);
        assert_eq!(look(false, 9), None);
        assert_eq!(look(true, 1), Some(Change::Back));
        assert_eq!(outages.remarks(), Vec::<String>::new());
    }
}
