//! Waits for consumers to reach the current end of a zone's logs.

use std::sync::Arc;
use std::time::Duration;

use conversation::shard::{Lease, Starts};
use futures_util::future::try_join_all;
use store::votes::{lease_with_opening, read_voted};
use store::{Mark, Store, StoreError};
use tokio::time::{sleep, timeout};
use wire::command::Refusal;
use wire::{Durability, ErrorCode, Position, ShardId, Slot, ZoneId};

use crate::context::ServiceContext;
use crate::owners::unavailable;

/// Covers the delay between an acknowledgement and the owner's write of [`Mark::Committed`].
const MARK_DELAY: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const CONSUMER_TIMEOUT: Duration = Duration::from_secs(20);
const ROWS_PER_READ: usize = 256;

impl ServiceContext {
    /// Returns the slot after the last acknowledged frame of each of the zone's shards. For a
    /// single-region shard whose region is down, it returns the last one known here.
    pub async fn log_ends(&self, zone: ZoneId) -> Result<Vec<(ShardId, Slot)>, Refusal> {
        sleep(MARK_DELAY).await;
        let mut shards = self.world.all_shards();
        shards.retain(|shard| shard.zone == zone);
        let ends = shards
            .into_iter()
            .map(|shard| async move { self.acknowledged_end(shard).await.map(|end| (shard, end)) });
        try_join_all(ends).await.map_err(|_| unavailable())
    }

    /// Waits until the named consumers have reached the current [ends](Self::log_ends) of the logs.
    ///
    /// # Errors
    /// `home_unavailable` if that takes more than 20 s.
    pub async fn wait_for_consumers(&self, zone: ZoneId, names: &[&str]) -> Result<(), Refusal> {
        let mut waits = Vec::new();
        for (shard, end) in self.log_ends(zone).await? {
            for name in names {
                waits.push(self.wait_for_mark(shard, Mark::Consumer((*name).into()), end));
            }
        }
        let Ok(passed) = timeout(CONSUMER_TIMEOUT, try_join_all(waits)).await else {
            let message = format!("the consumer {} is behind", names.join(" or "));
            return Err(Refusal::new(ErrorCode::HomeUnavailable, message));
        };
        passed.map(drop).map_err(|_| unavailable())
    }

    async fn acknowledged_end(&self, shard: ShardId) -> Result<Slot, StoreError> {
        if shard.durability == Durability::MultiRegion {
            let lease = lease_with_opening(&*self.store, shard).await?;
            if lease.voters().is_some() {
                return log_end(&self.store, shard, &lease).await;
            }
        }
        Ok(self.read_mark(shard, &Mark::Committed).await?.slot)
    }

    async fn wait_for_mark(&self, shard: ShardId, mark: Mark, end: Slot) -> Result<(), StoreError> {
        while self.read_mark(shard, &mark).await?.slot < end {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn read_mark(&self, shard: ShardId, mark: &Mark) -> Result<Position, StoreError> {
        if shard.durability == Durability::Region
            && let Some(acting) = self.store.lease(shard).await?.acting
            && let Ok(at) = self.store.at(acting.region).mark(shard, mark).await
        {
            return Ok(at.unwrap_or_default());
        }
        Ok(self.store.mark(shard, mark).await?.unwrap_or_default())
    }
}

/// Returns a slot after every acknowledged frame. The committed mark alone can lag behind them.
pub async fn log_end(
    store: &Arc<dyn Store>,
    shard: ShardId,
    lease: &Lease,
) -> Result<Slot, StoreError> {
    let end = end_at_quorum(store, shard, &lease.starts).await?;
    let Some(voters) = lease.voters() else { return Ok(end) };
    // An edge may have acknowledged frames that the owner still has in flight (V8).
    let pages = read_voted(&**store, shard, voters, end).await?;
    let rows = pages.iter().flat_map(|(_, rows)| rows).filter(|row| lease.starts.owns(row.at));
    Ok(rows.map(|row| row.at.slot.next()).max().unwrap_or(end))
}

async fn end_at_quorum(
    store: &Arc<dyn Store>,
    shard: ShardId,
    starts: &Starts,
) -> Result<Slot, StoreError> {
    let mut end = starts.bound(store.mark(shard, &Mark::Committed).await?.unwrap_or_default());
    loop {
        let rows = store.read_log(shard, end, ROWS_PER_READ).await?;
        let Some(last) = rows.iter().rfind(|row| starts.owns(row.at)) else { return Ok(end) };
        end = last.at.slot.next();
        if rows.len() < ROWS_PER_READ {
            return Ok(end);
        }
    }
}

#[cfg(test)]
mod tests {
    use conversation::shard::{FenceMode, Nonce, Voters};
    use store::conformance::{REGIONS, zones};
    use store::simulated::{FaultProfile, Simulated, SimulatedOptions};
    use store::{Layer, Layered};
    use wire::{Epoch, RegionId};

    use super::*;

    /// A zone quorum that shares no replica with the voters' local quorums, as is possible in CQL.
    struct DisjointQuorum {
        zone: Arc<dyn Store>,
        regions: Option<Arc<dyn Store>>,
    }

    impl Layer for DisjointQuorum {
        fn below(&self) -> &Arc<dyn Store> {
            &self.zone
        }

        fn over(&self, view: Arc<dyn Store>) -> Self {
            Self { zone: self.regions.clone().unwrap_or(view), regions: None }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_end_of_a_log_includes_frames_that_only_the_voters_have() {
        let home = RegionId(1);
        let shard = ShardId { zone: ZoneId(1), home, durability: Durability::MultiRegion, n: 0 };
        let [zone, regions] = [1, 2].map(|seed| {
            let (regions, fault_profile) = (REGIONS.to_vec(), FaultProfile::calm());
            let options =
                SimulatedOptions { seed, regions, zones: zones(), fault_profile, sync_all: false };
            Simulated::new(options).store(home)
        });
        let mode = FenceMode::Votes(Voters::new(REGIONS).unwrap());
        let claimed =
            Lease::default().claimed(Epoch(0), &"r1/core/1".parse().unwrap(), Nonce(1), mode);
        let lease = claimed.unwrap().sealed_at(shard.durability, Epoch(1), Nonce(1), Slot(0));
        let at = Position { epoch: Epoch(1), slot: Slot(0) };
        regions.append(shard, at, "frame".into()).await.unwrap();
        let regions = Some(regions.local());
        let store: Arc<dyn Store> = Arc::new(Layered(DisjointQuorum { zone, regions }));
        assert!(store.read_log(shard, Slot(0), 1).await.unwrap().is_empty());
        assert_eq!(log_end(&store, shard, &lease.unwrap()).await, Ok(Slot(1)));
    }
}
