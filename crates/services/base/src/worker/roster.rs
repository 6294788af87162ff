//! The assignment of a zone's shards to workers, for one consumer. Performs no I/O. The roster is
//! stored in the zone's table.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use topology::World;
use wire::{NodeId, RegionId, ShardId};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Roster {
    /// The workers that run the consumer and accept shards.
    pub(super) workers: BTreeSet<NodeId>,
    /// Leases by shard name.
    leases: BTreeMap<String, Lease>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Lease {
    holder: NodeId,
    /// Incremented for each new holder, so that a worker can detect that it lost the shard between
    /// two reads.
    epoch: u64,
}

impl Roster {
    /// Returns the epoch of a shard's lease if `worker` holds it.
    pub(super) fn lease_epoch(&self, worker: &NodeId, shard: ShardId) -> Option<u64> {
        let lease = self.leases.get(&shard.to_string())?;
        (lease.holder == *worker && self.workers.contains(worker)).then_some(lease.epoch)
    }

    /// Assigns each shard to the region nearest to its home region, among the regions that have
    /// workers.
    pub(super) fn assign(&mut self, world: &World, shards: &[ShardId]) {
        let mut regions: Vec<_> = self.workers.iter().map(|worker| worker.region).collect();
        regions.dedup();
        for &region in &regions {
            let is_nearest = |shard: &ShardId| {
                world.nearest_first(shard.home, &regions).first() == Some(&region)
            };
            self.distribute(region, shards.iter().copied().filter(is_nearest).collect());
        }
    }

    /// Distributes `shards` among a region's workers. Each worker keeps its shards up to an even
    /// share, and the rest go to the workers with the fewest.
    fn distribute(&mut self, region: RegionId, mut shards: Vec<ShardId>) {
        let workers = self.workers.iter().filter(|worker| worker.region == region);
        let mut counts: BTreeMap<_, _> = workers.map(|worker| (worker, 0)).collect();
        let share = shards.len().div_ceil(counts.len());
        shards.retain(|shard| {
            let lease = self.leases.get(&shard.to_string());
            let count =
                counts.iter_mut().find(|(it, _)| lease.is_some_and(|lease| lease.holder == ***it));
            let Some((_, count)) = count.filter(|(_, count)| **count < share) else { return true };
            *count += 1;
            false
        });
        for shard in shards.iter().map(ToString::to_string) {
            let fewest = counts.iter_mut().min_by_key(|(_, count)| **count);
            let (&holder, count) = fewest.expect("the region has a worker");
            *count += 1;
            let epoch = self.leases.get(&shard).map_or(1, |lease| lease.epoch + 1);
            self.leases.insert(shard, Lease { holder: holder.clone(), epoch });
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::ZoneId;

    use super::*;

    /// Runs the assignment and returns each worker's shards with their epochs.
    fn assigned<const N: usize>(
        roster: &mut Roster,
        workers: [&str; N],
    ) -> [BTreeSet<(ShardId, u64)>; N] {
        let (world, workers) = (World::default_world(), workers.map(|it| it.parse().unwrap()));
        let mut shards = world.all_shards();
        shards.retain(|shard| shard.zone == ZoneId(1));
        roster.workers = workers.clone().into();
        roster.assign(&world, &shards);
        let settled = roster.clone();
        roster.assign(&world, &shards);
        assert_eq!(*roster, settled, "a renewal writes nothing");
        workers.map(|worker| {
            shards.iter().filter_map(|&it| Some((it, roster.lease_epoch(&worker, it)?))).collect()
        })
    }

    #[test]
    fn a_second_worker_takes_half_and_its_shards_return_with_a_higher_epoch() {
        let roster = &mut Roster::default();
        let [all] = assigned(roster, ["r1/worker/1"]);
        let [kept, taken] = assigned(roster, ["r1/worker/1", "r1/worker/2"]);
        assert_eq!((all.len(), kept.len(), taken.len()), (24, 12, 12));
        let [again] = assigned(roster, ["r1/worker/1"]);
        assert_eq!((again.len(), &again & &all), (24, kept));
        assigned(roster, []);
        assert_eq!(
            roster.lease_epoch(&"r1/worker/1".parse().unwrap(), all.first().unwrap().0),
            None
        );
    }

    #[test]
    fn a_shard_is_assigned_to_a_worker_in_its_home_region() {
        let roster = &mut Roster::default();
        assigned(roster, ["r1/worker/1"]);
        let leases = assigned(roster, ["r1/worker/1", "r2/worker/1", "r3/worker/1"]);
        for (region, leases) in (1..).zip(leases) {
            assert_eq!(leases.iter().filter(|(shard, _)| shard.home.0 == region).count(), 8);
        }
    }
}
