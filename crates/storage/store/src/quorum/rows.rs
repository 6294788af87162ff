//! Stores projection rows as cells.

use std::ops::RangeInclusive;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::projection::{ClusteringKey, Kind, Partition, RowId, StampedRow};
use futures_util::future::try_join_all;
use wire::{ConversationId, Durability, Position, RegionId, ShardId, Slot};

use super::{Coordinator, Replicas, Scan, Sync, Write};
use crate::cell::{Cell, Stored, Table, after_prefix};
use crate::contract::StoreError;
use crate::row_keys::{key, kind_prefix, parse, prefix};
use crate::rows::{ROWS_MAX, Rows};

/// Maximum number of rows per write. A replica does not split a write, and a log row may have to
/// wait for it.
const WRITE_ROWS_MAX: usize = 128;

/// Returns the slot of the frame that wrote a row, or a later one. The stamp of a receipt is not a
/// log position, so the head of its conversation in the same batch is used instead.
fn slot_of(row: &StampedRow, batch: &[StampedRow]) -> Slot {
    if !matches!(row.id.kind, Kind::ReadReceipt | Kind::Delivered) {
        return row.stamp.slot;
    }
    let partition = Partition::Conversation(row.id.partition.conversation());
    let head = batch.iter().find(|it| it.id.kind == Kind::Head && it.id.partition == partition);
    head.map_or(Slot(0), |head| head.stamp.slot)
}

impl<R: Replicas> Coordinator<R> {
    async fn read_numbered<T>(
        &self,
        kind: Kind,
        bucket: &Partition,
        numbers: RangeInclusive<u64>,
        limit: usize,
        select: fn(Stored) -> T,
    ) -> Result<Vec<(u64, T)>, StoreError> {
        let quorum = self.quorum(bucket.conversation().shard)?;
        let bound = |n: u64| key(kind, bucket, &ClusteringKey::Number(n));
        let (from, to) = (bound(*numbers.start()), bound(numbers.end().saturating_add(1)));
        let scan = Scan { table: Table::Projection, from, to, limit };
        let found = self.read_cells(&quorum, &scan).await?;
        let number = |key: &[u8]| {
            key.last_chunk().map(|bytes| u64::from_be_bytes(*bytes)).ok_or_else(|| {
                StoreError::Corrupt {
                    region: self.region,
                    detail: format!("a {kind:?} row has a malformed key"),
                }
            })
        };
        found.into_iter().map(|(key, stored)| Ok((number(&key)?, select(stored)))).collect()
    }

    /// Reads all rows of one kind for a conversation.
    async fn read_all(&self, id: ConversationId, kind: Kind) -> Result<Vec<Bytes>, StoreError> {
        let quorum = self.quorum(id.shard)?;
        let mut from = prefix(kind, &Partition::Conversation(id));
        let to = after_prefix(&from);
        let mut out = Vec::new();
        loop {
            let scan = Scan { table: Table::Projection, from, to: to.clone(), limit: ROWS_MAX };
            let page = self.read_cells(&quorum, &scan).await?;
            let last = page.last().map(|(last, _)| [last, &[0][..]].concat());
            let is_full = page.len() == ROWS_MAX;
            out.extend(page.into_iter().map(|(_, stored)| stored.bytes));
            match last {
                Some(next) if is_full => from = next,
                _ => return Ok(out),
            }
        }
    }
}

#[boxed_async]
impl<R: Replicas> Rows for Coordinator<R> {
    fn region(&self) -> RegionId {
        self.region
    }

    async fn write_rows(&self, shard: ShardId, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        let quorum = self.quorum(shard)?;
        let cell = |row: &StampedRow| {
            let key = key(row.id.kind, &row.id.partition, &row.id.key);
            debug_assert!(
                row.is_removal() || parse(&key).is_some_and(|it| it.0 == row.id.partition),
                "a backup would put a {:?} row into the wrong partition",
                row.id.kind
            );
            if row.is_removal() {
                let origin = (row.stamp, shard, slot_of(row, &rows));
                self.replicas.purges().record_removal(&key, origin);
            }
            Cell::new(Table::Projection, key, row.stamp, &row.value)
        };
        let writes = rows.chunks(WRITE_ROWS_MAX).map(|rows| {
            let cells = rows.iter().map(cell).collect();
            self.write(&quorum, Write { zone: shard.zone, cells, sync: Sync::Memory })
        });
        try_join_all(writes).await.map(|_| ())
    }

    async fn write_settled(&self, shard: ShardId, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        let quorum = self.quorum(shard)?;
        let cell = |StampedRow { id, stamp, value }: &StampedRow| {
            Cell::new(Table::Projection, key(id.kind, &id.partition, &id.key), *stamp, value)
        };
        // One chunk at a time, so that the replica's queue stays free for commits.
        for rows in rows.chunks(WRITE_ROWS_MAX) {
            let cells = rows.iter().map(cell).collect();
            // The caller writes to every region, so no replica has the only copy.
            let sync = Sync::Disk(Durability::MultiRegion);
            self.write(&quorum, Write { zone: shard.zone, cells, sync }).await?;
        }
        Ok(())
    }

    async fn row(&self, id: &RowId) -> Result<Option<Bytes>, StoreError> {
        let quorum = self.quorum(id.partition.conversation().shard)?;
        let key = key(id.kind, &id.partition, &id.key);
        let found = self.read_cell(&quorum, Table::Projection, &key).await?;
        Ok(found.map(|stored| stored.bytes))
    }

    async fn rows_of(
        &self,
        id: ConversationId,
        kinds: &[Kind],
    ) -> Result<Vec<(Kind, Bytes)>, StoreError> {
        let of_kind = async |kind: Kind| {
            let values = if kind.is_single() {
                let partition = Partition::Conversation(id);
                let one = self.row(&RowId { partition, kind, key: ClusteringKey::Only }).await?;
                one.into_iter().collect()
            } else {
                self.read_all(id, kind).await?
            };
            Ok::<_, StoreError>(values.into_iter().map(move |value| (kind, value)))
        };
        let reads: Vec<_> = kinds.iter().map(|&kind| of_kind(kind)).collect();
        Ok(try_join_all(reads).await?.into_iter().flatten().collect())
    }

    async fn range_by_number(
        &self,
        kind: Kind,
        bucket: &Partition,
        numbers: RangeInclusive<u64>,
        limit: usize,
    ) -> Result<Vec<(u64, Bytes)>, StoreError> {
        self.read_numbered(kind, bucket, numbers, limit, |stored| stored.bytes).await
    }

    async fn stamped_range(
        &self,
        kind: Kind,
        bucket: &Partition,
        numbers: RangeInclusive<u64>,
    ) -> Result<Vec<(u64, (Position, Bytes))>, StoreError> {
        self.read_numbered(kind, bucket, numbers, ROWS_MAX, |it| (it.stamp, it.bytes)).await
    }

    async fn range_by_key(
        &self,
        kind: Kind,
        bucket: &Partition,
        keys: [Vec<u8>; 2],
        limit: usize,
    ) -> Result<Vec<Bytes>, StoreError> {
        let quorum = self.quorum(bucket.conversation().shard)?;
        let [from, to] = keys.map(|key| [prefix(kind, bucket), key].concat());
        let scan = Scan { table: Table::Projection, from, to, limit };
        let found = self.read_cells(&quorum, &scan).await?;
        Ok(found.into_iter().map(|(_, stored)| stored.bytes).collect())
    }

    async fn keys(
        &self,
        kind: Kind,
        sender: &Partition,
        limit: usize,
    ) -> Result<Vec<Vec<u8>>, StoreError> {
        let quorum = self.quorum(sender.conversation().shard)?;
        let from = prefix(kind, sender);
        let (start, to) = (from.len(), after_prefix(&from));
        let scan = Scan { table: Table::Projection, from, to, limit };
        let found = self.read_cells(&quorum, &scan).await?;
        Ok(found.iter().map(|(key, _)| key[start..].to_vec()).collect())
    }

    async fn scan(
        &self,
        shard: ShardId,
        after: Option<ConversationId>,
        limit: usize,
    ) -> Result<Vec<ConversationId>, StoreError> {
        let quorum = self.quorum(shard)?;
        let head_prefix = kind_prefix(shard.zone, Kind::Head);
        let from = match after {
            Some(after) => after_prefix(&prefix(Kind::Head, &Partition::Conversation(after))),
            None => head_prefix.to_vec(),
        };
        let scan = Scan { table: Table::Projection, from, to: after_prefix(&head_prefix), limit };
        let found = self.read_cells(&quorum, &scan).await?;
        let id = |key: &[u8]| {
            let bytes = key.get(head_prefix.len()..key.len().saturating_sub(1)).unwrap_or_default();
            ConversationId::from_bytes(bytes).map_err(|error| StoreError::Corrupt {
                region: self.region,
                detail: format!("a head row has a malformed key: {error}"),
            })
        };
        found.iter().map(|(key, _)| id(key)).collect()
    }
}
