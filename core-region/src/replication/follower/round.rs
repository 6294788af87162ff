//! The store requests that all followers of a core share in one round, so that an idle shard needs
//! none of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use store::{ShardGroup, Store, StoreError};
use tasks::clock;
use tokio::sync::OnceCell;
use tokio::time::Instant;
use wire::{Position, RegionId, ShardId, ZoneId};

use crate::replication::freshness;

/// The committed mark may not include the acknowledgements of the last second.
const MARK_DELAY_MS: u64 = 1_000;
/// After this time without a write, another core may have followed the shard.
const WRITTEN_TTL: Duration = Duration::from_secs(30);

/// The last [`freshness`] value of each shard, and when this core wrote it.
pub(super) type Written = BTreeMap<ShardId, (u64, Instant)>;
type Reads<K, T> = Mutex<BTreeMap<K, Arc<OnceCell<Result<T, StoreError>>>>>;

pub(super) struct Round {
    store: Arc<dyn Store>,
    /// Whether the serving regions are polled in this round.
    pub(super) polls_sources: bool,
    /// Marks count as polled at this time, because the failover decisions may be this old.
    started_ms: u64,
    marks: Reads<(RegionId, ShardGroup), BTreeMap<ShardId, Position>>,
    failed_over: Reads<ZoneId, BTreeSet<RegionId>>,
    /// The shards that have caught up with a poll, by the time of that poll.
    fresh: Mutex<BTreeMap<u64, Vec<ShardId>>>,
}

/// A committed mark, and a Unix time in milliseconds that precedes its read.
pub(super) type PolledMark = (Position, u64);

impl Round {
    pub(super) fn new(store: Arc<dyn Store>, polls_sources: bool) -> Self {
        let (marks, failed_over, fresh) = Default::default();
        Self { store, polls_sources, started_ms: clock::unix_ms(), marks, failed_over, fresh }
    }

    /// Returns a shard's committed mark in `region`.
    pub(super) async fn committed(
        &self,
        region: RegionId,
        shard: ShardId,
    ) -> Result<Option<PolledMark>, StoreError> {
        let group = ShardGroup::of(shard);
        let cell = self.marks.lock().entry((region, group)).or_default().clone();
        let read = || async { self.store.at(region).committed_marks(group).await };
        let marks = cell.get_or_init(read).await.as_ref().map_err(Clone::clone)?;
        Ok(marks.get(&shard).map(|mark| (*mark, self.started_ms)))
    }

    pub(super) async fn is_failed_over(
        &self,
        zone: ZoneId,
        region: RegionId,
    ) -> Result<bool, StoreError> {
        let cell = self.failed_over.lock().entry(zone).or_default().clone();
        let regions = cell.get_or_init(|| self.store.failed_over(zone)).await;
        regions.as_ref().map(|regions| regions.contains(&region)).map_err(Clone::clone)
    }

    /// Notes that a follower has reached the mark that the serving region had at `polled_ms`.
    pub(super) fn set_fresh(&self, shard: ShardId, polled_ms: u64) {
        self.fresh.lock().entry(polled_ms).or_default().push(shard);
    }

    /// Writes the freshness times. A later round supersedes a failed write.
    pub(super) async fn finish(&self, region: RegionId, written: &mut Written) {
        let fresh = std::mem::take(&mut *self.fresh.lock());
        written.retain(|_, (_, at)| at.elapsed() < WRITTEN_TTL);
        let unknown = fresh.values().flatten().copied().filter(|it| !written.contains_key(it));
        let read = |shard| async move {
            let stored = self.store.fresh_as_of(shard, region).await.ok()?;
            Some((shard, (stored.unwrap_or(0), Instant::now())))
        };
        let stored = join_all(unknown.map(read).collect::<Vec<_>>()).await;
        written.extend(stored.into_iter().flatten());
        let mut values = BTreeMap::<u64, Vec<ShardId>>::new();
        for (polled_ms, shards) in fresh {
            for shard in shards {
                let Some((value, at)) = written.get_mut(&shard) else { continue };
                *value = freshness::replace(*value, polled_ms.saturating_sub(MARK_DELAY_MS));
                *at = Instant::now();
                values.entry(*value).or_default().push(shard);
            }
        }
        for (value, mut shards) in values {
            shards.sort_by_key(|shard| ShardGroup::of(*shard));
            if let Err(error) = self.store.write_fresh_as_of(&shards, region, value).await {
                tracing::debug!(%error, "failed to write freshness times");
            }
        }
    }
}
