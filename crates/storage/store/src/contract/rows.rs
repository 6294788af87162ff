//! The untyped rows on which [`Projections`](super::Projections) is implemented.

use std::ops::RangeInclusive;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::projection::{ClusteringKey, Kind, Partition, RowId, StampedRow};
use futures_util::future::try_join_all;
use wire::{ConversationId, Position, RegionId, ShardId};

use super::StoreError;

/// Maximum number of rows in one result.
pub const ROWS_MAX: usize = 16_384;

/// The row storage that each store implements.
#[boxed_async]
pub trait Rows: Send + Sync + 'static {
    /// Returns the handle's region, for use in errors.
    fn region(&self) -> RegionId;

    /// Writes rows at the shard's quorum. Not fsynced.
    async fn write_rows(&self, shard: ShardId, rows: Vec<StampedRow>) -> Result<(), StoreError>;

    /// Writes rows that no frame can restore, on disk. Any purge may drop the removals among them,
    /// so the frames of the removed rows must be [settled](super::SettledLog).
    async fn write_settled(&self, shard: ShardId, rows: Vec<StampedRow>) -> Result<(), StoreError>;

    /// Returns the value of a row, or `None` if it does not exist.
    async fn row(&self, id: &RowId) -> Result<Option<Bytes>, StoreError>;

    /// Returns those of the given rows of a conversation or bucket partition that exist, in any
    /// order.
    async fn rows_at(
        &self,
        partition: &Partition,
        keys: &[(Kind, ClusteringKey)],
    ) -> Result<Vec<(Kind, Bytes)>, StoreError> {
        let read = async |kind: Kind, key: ClusteringKey| {
            let found = self.row(&RowId { partition: partition.clone(), kind, key }).await?;
            Ok::<_, StoreError>(found.map(|value| (kind, value)))
        };
        let reads: Vec<_> = keys.iter().map(|(kind, key)| read(*kind, key.clone())).collect();
        Ok(try_join_all(reads).await?.into_iter().flatten().collect())
    }

    /// Returns all rows of these kinds in a [`Partition::Conversation`]. Rows of the same kind are
    /// in key order.
    async fn rows_of(
        &self,
        id: ConversationId,
        kinds: &[Kind],
    ) -> Result<Vec<(Kind, Bytes)>, StoreError>;

    /// Returns at most `limit` rows of a bucket whose numbers are in the range, in ascending order.
    async fn range_by_number(
        &self,
        kind: Kind,
        bucket: &Partition,
        numbers: RangeInclusive<u64>,
        limit: usize,
    ) -> Result<Vec<(u64, Bytes)>, StoreError>;

    /// Like [`Rows::range_by_number`], but returns all rows, each with its stamp.
    async fn stamped_range(
        &self,
        kind: Kind,
        bucket: &Partition,
        numbers: RangeInclusive<u64>,
    ) -> Result<Vec<(u64, (Position, Bytes))>, StoreError>;

    /// Returns at most `limit` rows of a bucket, from the first key up to but excluding the second,
    /// in key order. The second key must not be the key of a row.
    async fn range_by_key(
        &self,
        kind: Kind,
        bucket: &Partition,
        keys: [Vec<u8>; 2],
        limit: usize,
    ) -> Result<Vec<Bytes>, StoreError>;

    /// Returns at most `limit` clustering keys of a kind in a [`Partition::Sender`], in any order.
    /// The key `DedupeRow::OVERFLOW_MARKER` represents rows that the store cannot list, and which
    /// must contain neither the sender nor their key.
    ///
    /// For a [`Partition::Conversation`], a store may return the keys of all senders, each after the
    /// length and the id of its sender.
    async fn keys(
        &self,
        kind: Kind,
        sender: &Partition,
        limit: usize,
    ) -> Result<Vec<Vec<u8>>, StoreError>;

    /// Returns at most `limit` conversations of the shard's zone, in a store-specific order.
    async fn scan(
        &self,
        shard: ShardId,
        after: Option<ConversationId>,
        limit: usize,
    ) -> Result<Vec<ConversationId>, StoreError>;
}
