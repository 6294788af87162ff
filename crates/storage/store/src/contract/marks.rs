//! Progress marks of a shard: one for each process that tracks a position in its log.

use std::collections::BTreeMap;

use boxed_async::boxed_async;
use smol_str::SmolStr;
use wire::{Position, RegionId, ShardId};

use super::StoreError;

/// A progress mark of a shard. A mark is exclusive, covering everything before its slot, and only
/// increases in (epoch, slot) order.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Mark {
    /// Everything before this mark is projected, so a takeover reads the log from here. When the
    /// write is confirmed, the mark and all projections written before it are on disk.
    Checkpoint,
    /// Everything before this mark is acknowledged.
    Committed,
    /// The named consumer has processed everything before this mark. The name has 1 to 64 bytes.
    Consumer(SmolStr),
    /// For a single-region shard that another region serves: everything before this mark has been
    /// replicated to and projected in the given region. A takeover by that region reads the log
    /// from here. As durable as a checkpoint.
    Follower(RegionId),
    /// The start of the newest term that began with a
    /// [`FastTakeover`](conversation::shard::FastTakeover).
    Opening,
    /// The highest bid among the claimants of such a term.
    HighestBid,
    /// The complement of their lowest bid.
    LowestBid,
}

/// Consecutive shards with the same zone, home and durability, which one request can poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ShardGroup(ShardId);

impl ShardGroup {
    /// Number of shards in a group. It determines the partitions of the CQL store.
    pub const SHARDS: u16 = 64;

    /// Returns the group that contains the shard.
    #[must_use]
    pub fn of(shard: ShardId) -> Self {
        Self(ShardId { n: shard.n - shard.n % Self::SHARDS, ..shard })
    }

    /// Returns the shard with the lowest number.
    #[must_use]
    pub fn first(self) -> ShardId {
        self.0
    }

    /// Returns the group's shards, including those that the zone does not use.
    pub fn shards(self) -> impl Iterator<Item = ShardId> {
        (0..Self::SHARDS).map(move |offset| ShardId { n: self.0.n + offset, ..self.0 })
    }
}

/// Monotonically increasing log positions.
///
/// # Errors
/// Every method can fail with a [`StoreError`].
#[boxed_async]
pub trait Marks: Send + Sync {
    /// Raises a progress mark. A lower position has no effect. [`Mark::Committed`] and
    /// [`Mark::Consumer`] are not fsynced.
    async fn write_mark(&self, shard: ShardId, mark: &Mark, at: Position)
    -> Result<(), StoreError>;

    /// Returns the highest position of the progress mark known to the shard's quorum.
    async fn mark(&self, shard: ShardId, mark: &Mark) -> Result<Option<Position>, StoreError>;

    /// Returns the [`Mark::Committed`] of every shard in the group that has one.
    async fn committed_marks(
        &self,
        group: ShardGroup,
    ) -> Result<BTreeMap<ShardId, Position>, StoreError>;

    /// Returns the name and position of every [`Mark::Consumer`] of the shard, ordered by name.
    async fn cursors(&self, shard: ShardId) -> Result<Vec<(SmolStr, Position)>, StoreError>;

    /// Records that the follower in `region` holds everything that these single-region shards
    /// acknowledged before `as_of_ms` (milliseconds since the Unix epoch), as verified with the
    /// serving region. An earlier time has no effect. It takes one request for each
    /// [`ShardGroup`] if the shards are sorted. A restart of the store may lose it.
    async fn write_fresh_as_of(
        &self,
        shards: &[ShardId],
        region: RegionId,
        as_of_ms: u64,
    ) -> Result<(), StoreError>;

    /// Returns the latest freshness time known to the shard's quorum, in milliseconds since the
    /// Unix epoch.
    async fn fresh_as_of(
        &self,
        shard: ShardId,
        region: RegionId,
    ) -> Result<Option<u64>, StoreError>;
}
