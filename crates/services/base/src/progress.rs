//! Waits for consumers to reach the current end of a zone's logs.

use std::time::Duration;

use futures_util::future::try_join_all;
use store::{Mark, StoreError};
use tokio::time::{sleep, timeout};
use wire::command::Refusal;
use wire::{Durability, ErrorCode, Position, ShardId, Slot, ZoneId};

use crate::context::ServiceContext;
use crate::owners::unavailable;

/// Covers the delay between an acknowledgement and the owner's write of [`Mark::Committed`].
const MARK_DELAY: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const CONSUMER_TIMEOUT: Duration = Duration::from_secs(20);

impl ServiceContext {
    /// Returns the slot after the last acknowledged frame of each of the zone's shards. For a
    /// single-region shard whose region is down, it returns the last one known here.
    pub async fn log_ends(&self, zone: ZoneId) -> Result<Vec<(ShardId, Slot)>, Refusal> {
        sleep(MARK_DELAY).await;
        let mut shards = self.world.all_shards();
        shards.retain(|shard| shard.zone == zone);
        let ends = shards.into_iter().map(|shard| async move {
            self.read_mark(shard, &Mark::Committed).await.map(|end| (shard, end.slot))
        });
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
