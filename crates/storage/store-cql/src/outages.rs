//! Detects outages, in which the servers confirm no writes for a while because their disks are full
//! or they are down.
//!
//! During an outage, new writes are rejected
//! ([`Store::rejects_writes`](store::Store::rejects_writes)), so that clients fail fast instead of
//! timing out. Writes in progress are retried, and a core periodically writes a probe. The first
//! confirmed write ends the outage.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use store::contract::StoreError;
use wire::{Durability, RegionId, ZoneId};

/// Duration of an outage after which new writes are rejected. Failing over from a dead server takes
/// less time.
const REFUSED_AFTER: Duration = Duration::from_secs(10);

/// The replicas that confirm a write together. For a single-region shard, these are the replicas of
/// one region.
pub(super) type ReplicaSet = (ZoneId, Durability, Option<RegionId>);

/// The current outage of each replica set.
#[derive(Default)]
pub(super) struct Outages(Mutex<HashMap<ReplicaSet, Outage>>);

#[derive(Clone, Copy)]
struct Outage {
    since: Instant,
    /// Whether the servers are up, and have rejected the last write.
    is_rejection: bool,
}

impl Outages {
    pub(super) fn record(
        &self,
        replica_set: ReplicaSet,
        outcome: &Result<(), StoreError>,
        now: Instant,
    ) {
        let mut outages = self.0.lock();
        match outcome {
            Ok(()) => _ = outages.remove(&replica_set),
            Err(
                error @ (StoreError::Unavailable { .. }
                | StoreError::ScanFailed { .. }
                | StoreError::ColdUnavailable { .. }
                | StoreError::Rejected { .. }
                | StoreError::Unknown),
            ) => {
                let since = outages.get(&replica_set).map_or(now, |outage| outage.since);
                let is_rejection = matches!(error, StoreError::Rejected { .. });
                outages.insert(replica_set, Outage { since, is_rejection });
            }
            // These errors do not indicate a server problem.
            Err(StoreError::NotInZone { .. } | StoreError::Corrupt { .. } | StoreError::Closed) => {
            }
        }
    }

    /// Returns the duration of the outage, if it is long enough for new writes to be rejected.
    pub(super) fn duration(&self, replica_set: ReplicaSet, now: Instant) -> Option<Duration> {
        let duration = now.saturating_duration_since(self.0.lock().get(&replica_set)?.since);
        (duration >= REFUSED_AFTER).then_some(duration)
    }

    pub(super) fn is_rejection(&self, replica_set: ReplicaSet) -> bool {
        self.0.lock().get(&replica_set).is_some_and(|outage| outage.is_rejection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_rejected_during_an_outage_until_one_is_confirmed() {
        let (outages, started) = (Outages::default(), Instant::now());
        let at = |seconds| started + Duration::from_secs(seconds);
        let replica_set = |region| (ZoneId(1), Durability::Region, Some(RegionId(region)));
        outages.record(replica_set(1), &Err(StoreError::Unknown), at(0));
        outages.record(replica_set(1), &Err(StoreError::Unknown), at(8));
        assert_eq!(outages.duration(replica_set(1), at(9)), None);
        assert_eq!(outages.duration(replica_set(1), at(12)), Some(Duration::from_secs(12)));
        assert_eq!(outages.duration(replica_set(2), at(12)), None, "other regions are unaffected");
        outages.record(replica_set(1), &Err(StoreError::Closed), at(12));
        outages.record(replica_set(1), &Ok(()), at(13));
        assert_eq!(outages.duration(replica_set(1), at(30)), None);
    }
}
