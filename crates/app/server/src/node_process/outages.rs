//! Detects outages from this node's point of view: a lost region, a lost store datacenter, lost
//! store redundancy, or store clocks that disagree.
//!
//! Both the start and the end of an outage are logged at WARN, so that a log of warnings shows
//! both. Each monitored resource has a gauge from startup, which is 1 while the resource is
//! available.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use metrics::Gauge;
use parking_lot::Mutex;
use store_cql::Scylla;
use store_cql::clocks::{BLOCKED_LEASES, Clock};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use topology::Addresses;
use topology::World;
use wire::{Durability, RegionId, ZoneId};

use crate::assembly::Node;
use crate::gauges;

/// Interval between checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// A resource that is unreachable for this long counts as lost. A reconnect takes less time.
const LOST_AFTER: Duration = Duration::from_secs(3);
/// Time allowed after startup for a resource to become reachable for the first time.
const START_GRACE: Duration = Duration::from_secs(30);
/// Interval between comparisons of the store's clocks, and between warnings while they disagree.
const CLOCK_INTERVAL: Duration = Duration::from_secs(2);
const CLOCK_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The current outages, as warnings for `/readyz`.
#[derive(Default)]
pub(super) struct Outages(Mutex<BTreeSet<String>>);

impl Outages {
    pub(super) fn warnings(&self) -> Vec<String> {
        self.0.lock().iter().cloned().collect()
    }

    fn replace(&self, old: &[String], new: &[String]) {
        let mut warnings = self.0.lock();
        warnings.retain(|warning| !old.contains(warning));
        warnings.extend(new.iter().cloned());
    }
}

/// The outage state of one monitored resource.
struct Monitored {
    gauge: Gauge,
    warning: String,
    is_lost: bool,
    /// The time when the resource was last available, or else when monitoring started.
    seen_at: Instant,
    timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Lost,
    Recovered,
}

impl Monitored {
    fn new(gauge: Gauge, warning: String, now: Instant) -> Self {
        gauge.set(1.0);
        Self { gauge, warning, is_lost: false, seen_at: now, timeout: START_GRACE }
    }

    fn update(&mut self, is_available: bool, outages: &Outages, now: Instant) -> Option<Change> {
        if is_available {
            (self.seen_at, self.timeout) = (now, LOST_AFTER);
        }
        let is_lost = !is_available && now - self.seen_at >= self.timeout;
        if is_lost == self.is_lost {
            return None;
        }
        self.is_lost = is_lost;
        self.gauge.set(if is_lost { 0.0 } else { 1.0 });
        if is_lost {
            outages.0.lock().insert(self.warning.clone());
            Some(Change::Lost)
        } else {
            outages.0.lock().remove(&self.warning);
            Some(Change::Recovered)
        }
    }
}

/// Monitors whether every region in `nodes.toml` has a live node.
pub(super) async fn watch_regions(
    node: Node,
    world: Arc<World>,
    addresses: watch::Receiver<Arc<Addresses>>,
    outages: Arc<Outages>,
) {
    let mut regions: BTreeMap<RegionId, Monitored> = BTreeMap::new();
    let membership = node.mesh.membership();
    let check = |now| {
        let configured = addresses.borrow().regions();
        let live: BTreeSet<_> = membership.borrow().nodes.keys().map(|id| id.region).collect();
        for id in configured {
            let name = world.region_name(id);
            let monitor = regions.entry(id).or_insert_with(|| {
                let gauge = metrics::gauge!("hearth_region_reachable", "region" => name.clone());
                Monitored::new(gauge, format!("mesh: region {name} is lost"), now)
            });
            match monitor.update(id == node.id.region || live.contains(&id), &outages, now) {
                Some(Change::Lost) if world.is_point_of_presence(id) => tracing::warn!(
                    region = name,
                    "point of presence lost: none of its edges responds"
                ),
                Some(Change::Lost) => tracing::warn!(
                    region = name,
                    "region lost: none of its nodes responds. Its multi-region \
                     conversations continue in the next region; its single-region \
                     conversations wait for it to return or for `hearth region failover`"
                ),
                Some(Change::Recovered) => tracing::warn!(region = name, "region is back"),
                None => {}
            }
        }
    };
    poll(check).await;
}

/// Monitors whether every configured datacenter has a reachable server, and whether the store can
/// tolerate another failure.
pub(super) async fn watch_store(
    store: Scylla,
    world: Arc<World>,
    configured: Vec<String>,
    outages: Arc<Outages>,
) {
    let mut datacenters: BTreeMap<String, Monitored> = BTreeMap::new();
    let mut redundancy: BTreeMap<(ZoneId, Durability), Monitored> = BTreeMap::new();
    let check = |now| {
        let actual = store.datacenters();
        for name in &configured {
            let monitor = datacenters.entry(name.clone()).or_insert_with(|| {
                let gauge =
                    metrics::gauge!("hearth_store_datacenter_reachable", "datacenter" => name.clone());
                Monitored::new(gauge, format!("store: datacenter {name} is lost"), now)
            });
            let is_reachable = actual.get(name).is_some_and(|servers| servers.up > 0);
            match monitor.update(is_reachable, &outages, now) {
                Some(Change::Lost) => tracing::warn!(
                    datacenter = name,
                    "datacenter of the store lost: none of its servers responds. \
                     Single-region conversations of its region wait; all others continue \
                     while a quorum is available"
                ),
                Some(Change::Recovered) => {
                    tracing::warn!(datacenter = name, "datacenter of the store is back");
                }
                None => {}
            }
        }
        for (zone, durability, is_redundant) in store.redundancy(&actual) {
            let name = world.zone(zone).map(|zone| zone.name.to_string()).unwrap_or_default();
            let monitor = redundancy.entry((zone, durability)).or_insert_with(|| {
                let gauge = metrics::gauge!(
                    "hearth_store_redundant", "zone" => name.clone(), "durability" => durability.to_string()
                );
                Monitored::new(
                    gauge,
                    format!("store: the next failure stops {durability} conversations of zone {name}"),
                    now,
                )
            });
            match monitor.update(is_redundant, &outages, now) {
                Some(Change::Lost) => tracing::warn!(
                    zone = name,
                    %durability,
                    "redundancy lost: writes are still acknowledged, but another store \
                     failure will stop them"
                ),
                Some(Change::Recovered) => {
                    tracing::warn!(zone = name, %durability, "redundancy is back");
                }
                None => {}
            }
        }
    };
    poll(check).await;
}

/// Monitors the clocks of the store's servers, and their effect on leases.
pub(super) async fn watch_store_clocks(
    store: Scylla,
    datacenters: Vec<String>,
    outages: Arc<Outages>,
) {
    let (mut reported, mut warned_at) = (Vec::new(), Instant::now());
    loop {
        let (clocks, is_blocked) = (store.clocks().await, store.has_blocked_leases());
        for name in &datacenters {
            let own = clocks.iter().filter(|clock| clock.datacenter() == name);
            let skew = own.map(|clock| clock.offset_secs.abs()).fold(0.0, f64::max);
            gauges::store_clock_skew(name.clone()).set(skew);
        }
        metrics::gauge!("hearth_store_leases_blocked").set(u8::from(is_blocked));
        let problems = clocks.iter().filter_map(Clock::problem);
        let problems = problems.chain(is_blocked.then(|| BLOCKED_LEASES.to_owned()));
        let problems: Vec<_> = problems.map(|problem| format!("store: {problem}")).collect();
        if problems.is_empty() && !reported.is_empty() {
            tracing::warn!("the clocks of the store agree again");
        }
        if problems.len() > reported.len() || warned_at.elapsed() >= CLOCK_WARNING_INTERVAL {
            warned_at = Instant::now();
            for problem in &problems {
                tracing::warn!(problem, "the clocks of the store disagree, which delays leases");
            }
        }
        outages.replace(&reported, &problems);
        reported = problems;
        tokio::time::sleep(CLOCK_INTERVAL).await;
    }
}

async fn poll(mut check: impl FnMut(Instant)) {
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        check(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brief_interruptions_are_ignored_and_each_outage_and_recovery_is_reported_once() {
        let (outages, mut now) = (Outages::default(), Instant::now());
        let mut monitor = Monitored::new(Gauge::noop(), "it is lost".to_owned(), now);
        let mut check = |is_available, seconds| {
            now += Duration::from_secs(seconds);
            monitor.update(is_available, &outages, now)
        };
        assert_eq!(check(false, 29), None, "it may still be starting");
        assert_eq!(check(true, 0), None);
        assert_eq!(check(false, 2), None);
        assert_eq!(check(true, 0), None);
        assert_eq!(check(false, 3), Some(Change::Lost));
        assert_eq!(outages.warnings(), ["it is lost"]);
        assert_eq!(check(false, 9), None);
        assert_eq!(check(true, 1), Some(Change::Recovered));
        assert_eq!(outages.warnings(), Vec::<String>::new());
    }
}
