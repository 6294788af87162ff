//! Reads the committed mark of a followed shard, in this region and in the serving region.

use std::ops::Range;
use std::time::Duration;

use store::{Mark, StoreError};
use tasks::clock;
use tokio::time::Instant;
use wire::{Position, RegionId, ShardId, Slot};

use super::round::{PolledMark, Round};
use super::{FollowerContext, ShardFollower};

/// Time between two reads of the lease of a shard that is served at home. It is random, so that the
/// reads of all shards do not delay the same round.
const LEASE_INTERVAL: Range<Duration> = Duration::from_secs(20)..Duration::from_secs(40);

impl FollowerContext {
    /// Returns the mark in this region, without a read if the store reports that it is unchanged.
    pub(super) async fn read_local_mark(
        &self,
        round: &Round,
        follower: &mut ShardFollower,
    ) -> Result<Option<Position>, StoreError> {
        let shard = follower.status.shard;
        let written = self.store.watch_committed(shard).map(|written| *written.borrow());
        // A cancelled write is not reported, so the mark is also read whenever the lease is.
        if written.is_none() || written != follower.local_mark || follower.is_lease_due() {
            follower.local_mark =
                round.committed(self.node.region, shard).await?.map(|(mark, _)| mark);
        }
        Ok(follower.local_mark)
    }

    /// Returns the mark in the serving region, unless that is this region or is unreachable.
    pub(super) async fn read_source_mark(
        &self,
        round: &Round,
        follower: &mut ShardFollower,
    ) -> Option<PolledMark> {
        let shard = follower.status.shard;
        match self.poll_source(round, shard, follower).await {
            Ok(polled) => {
                let end = polled.map_or(Slot(0), |(mark, _)| follower.lease.starts.bound(mark));
                follower.last_poll = Some((end, Instant::now()));
                polled
            }
            Err(error) => {
                tracing::debug!(%shard, %error, "failed to read the committed mark from the serving region");
                follower.read_lease_at = Instant::now();
                None
            }
        }
    }

    /// A previous serving region would return a stale mark, so the lease is read first. That is
    /// unnecessary for a shard at home, which leaves only after its region has been failed over.
    async fn poll_source(
        &self,
        round: &Round,
        shard: ShardId,
        follower: &mut ShardFollower,
    ) -> Result<Option<PolledMark>, StoreError> {
        let polled_ms = clock::unix_ms();
        let home = self.world.serving_home(&shard);
        let is_at_home =
            follower.source() == Some(home) && !round.is_failed_over(shard.zone, home).await?;
        if !is_at_home || follower.is_lease_due() {
            follower.lease = self.store.lease(shard).await?;
            let delay =
                if is_at_home { rand::random_range(LEASE_INTERVAL) } else { Duration::ZERO };
            follower.read_lease_at = Instant::now() + delay;
        }
        let Some(source) = follower.source().filter(|source| *source != self.node.region) else {
            return Ok(None);
        };
        if is_at_home && source == home {
            return round.committed(source, shard).await;
        }
        // The round's read may precede the takeover by this source.
        let mark = self.store.at(source).mark(shard, &Mark::Committed).await?;
        Ok(mark.map(|mark| (mark, polled_ms)))
    }
}

impl ShardFollower {
    fn source(&self) -> Option<RegionId> {
        self.lease.acting.map(|acting| acting.region)
    }

    fn is_lease_due(&self) -> bool {
        Instant::now() >= self.read_lease_at
    }
}
