//! Completes reads of the store with the rows that have moved to objects.
//!
//! The live rows are read before the catalogue. The archiver writes in the opposite order, so a row
//! that is missing because it has moved is always in a listed object. A live row wins without a
//! comparison of stamps, because the archiver never deletes the row of a rewritten message.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::projection::{ClusteringKey, ColdObjectRow, Kind, Partition, RowId, StampedRow};
use store::contract::{ROWS_MAX, Rows};
use store::{Layer, Layered, Projections, Store, StoreError};
use wire::{ConversationId, Position, RegionId, ShardId};

use crate::cache::Cache;
use crate::object::{Content, merge};
use crate::{Source, catalogue};

/// Returns a store that also reads cold history. It must be directly above the encryption layer.
/// A read fails with [`StoreError::ColdUnavailable`] if an object takes longer than `patience`.
/// The most recently read objects are cached in up to `cached_bytes`, and the last one always.
#[must_use]
pub fn layer(
    store: Arc<dyn Store>,
    source: Arc<dyn Source>,
    patience: Duration,
    cached_bytes: usize,
) -> Arc<dyn Store> {
    Arc::new(Layered(Cold::new(store, Arc::new(Cache::new(source, patience, cached_bytes)))))
}

struct Cold {
    below: Arc<dyn Store>,
    rows: Arc<MergedRows>,
}

impl Cold {
    fn new(below: Arc<dyn Store>, cache: Arc<Cache>) -> Self {
        let rows = Arc::new(MergedRows { live: below.clone().stored_rows().0, cache });
        Self { below, rows }
    }
}

#[boxed_async]
impl Layer for Cold {
    fn below(&self) -> &Arc<dyn Store> {
        &self.below
    }

    fn over(&self, below: Arc<dyn Store>) -> Self {
        Self::new(below, self.rows.cache.clone())
    }

    fn projections(&self) -> Arc<dyn Projections> {
        self.rows.clone()
    }

    fn without_cold(&self) -> Option<Arc<dyn Store>> {
        Some(self.below.clone())
    }

    /// Unlike the default, this does not clone the rows.
    async fn project(&self, shard: ShardId, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        self.below.project(shard, rows).await
    }
}

pub(crate) struct MergedRows {
    pub(crate) live: Arc<dyn Rows>,
    pub(crate) cache: Arc<Cache>,
}

impl MergedRows {
    /// Returns at least the first `limit` cold rows in a range of one bucket.
    #[boxed_async]
    async fn cold(
        &self,
        id: ConversationId,
        numbers: RangeInclusive<u64>,
        limit: usize,
    ) -> Result<BTreeMap<u64, Bytes>, StoreError> {
        let mut objects = catalogue::overlapping(&*self.live, id, &numbers).await?;
        loop {
            let error = match self.read_objects(&objects, &numbers, limit).await {
                Ok(rows) => {
                    return Ok(rows.into_iter().map(|(n, (_, value))| (n, value)).collect());
                }
                Err(error) => error,
            };
            // An object may have been replaced and deleted since it was listed.
            let current = catalogue::overlapping(&*self.live, id, &numbers).await?;
            if current == objects {
                return Err(error);
            }
            objects = current;
        }
    }

    async fn read_objects(
        &self,
        objects: &[ColdObjectRow],
        numbers: &RangeInclusive<u64>,
        limit: usize,
    ) -> Result<Content, StoreError> {
        let mut rows = Content::new();
        for object in objects {
            if rows.range(..object.first).count() >= limit {
                break;
            }
            let content = self.cache.get(object).await?;
            let wanted = content.range(numbers.clone()).take(limit);
            merge(&mut rows, wanted.map(|(number, row)| (*number, row.clone())));
        }
        Ok(rows)
    }
}

fn may_be_cold(kind: Kind, partition: &Partition) -> bool {
    kind == Kind::Message && partition.conversation().kind.is_chat()
}

fn number_of(key: &ClusteringKey) -> Option<u64> {
    key.to_bytes().try_into().ok().map(u64::from_be_bytes)
}

#[boxed_async]
impl Rows for MergedRows {
    fn region(&self) -> RegionId {
        self.live.region()
    }

    async fn write_rows(&self, shard: ShardId, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        self.live.write_rows(shard, rows).await
    }

    async fn write_settled(&self, shard: ShardId, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        self.live.write_settled(shard, rows).await
    }

    async fn row(&self, id: &RowId) -> Result<Option<Bytes>, StoreError> {
        let live = self.live.row(id).await?;
        if live.is_some() || !may_be_cold(id.kind, &id.partition) {
            return Ok(live);
        }
        let Some(number) = number_of(&id.key) else { return Ok(None) };
        let mut cold = self.cold(id.partition.conversation(), number..=number, 1).await?;
        Ok(cold.remove(&number))
    }

    async fn rows_at(
        &self,
        partition: &Partition,
        keys: &[(Kind, ClusteringKey)],
    ) -> Result<Vec<(Kind, Bytes)>, StoreError> {
        let mut found = self.live.rows_at(partition, keys).await?;
        let (id, kind) = (partition.conversation(), Kind::Message);
        let wanted = keys.iter().filter(|it| may_be_cold(it.0, partition));
        let wanted: Vec<u64> = wanted.filter_map(|it| number_of(&it.1)).collect();
        if let Some((&from, &to)) = wanted.iter().min().zip(wanted.iter().max())
            && found.iter().filter(|it| it.0 == kind).count() < wanted.len()
            && !catalogue::overlapping(&*self.live, id, &(from..=to)).await?.is_empty()
        {
            // The values do not show which rows are missing, so they are read again with numbers.
            let mut rows = self.range_by_number(kind, partition, from..=to, ROWS_MAX).await?;
            rows.retain(|(number, _)| wanted.contains(number));
            found.retain(|it| it.0 != kind);
            found.extend(rows.into_iter().map(|(_, value)| (kind, value)));
        }
        Ok(found)
    }

    async fn rows_of(
        &self,
        id: ConversationId,
        kinds: &[Kind],
    ) -> Result<Vec<(Kind, Bytes)>, StoreError> {
        self.live.rows_of(id, kinds).await
    }

    async fn range_by_number(
        &self,
        kind: Kind,
        bucket: &Partition,
        numbers: RangeInclusive<u64>,
        limit: usize,
    ) -> Result<Vec<(u64, Bytes)>, StoreError> {
        let live = self.live.range_by_number(kind, bucket, numbers.clone(), limit).await?;
        if !may_be_cold(kind, bucket) || numbers.clone().take(limit).eq(live.iter().map(|it| it.0))
        {
            return Ok(live);
        }
        let mut rows = self.cold(bucket.conversation(), numbers, limit).await?;
        rows.extend(live);
        Ok(rows.into_iter().take(limit).collect())
    }

    async fn stamped_range(
        &self,
        kind: Kind,
        bucket: &Partition,
        numbers: RangeInclusive<u64>,
    ) -> Result<Vec<(u64, (Position, Bytes))>, StoreError> {
        self.live.stamped_range(kind, bucket, numbers).await
    }

    /// Only a scrub reads messages by key, in order to remove them. The archiver removes cold ones.
    async fn range_by_key(
        &self,
        kind: Kind,
        bucket: &Partition,
        keys: [Vec<u8>; 2],
        limit: usize,
    ) -> Result<Vec<Bytes>, StoreError> {
        self.live.range_by_key(kind, bucket, keys, limit).await
    }

    async fn keys(
        &self,
        kind: Kind,
        sender: &Partition,
        limit: usize,
    ) -> Result<Vec<Vec<u8>>, StoreError> {
        self.live.keys(kind, sender, limit).await
    }

    async fn scan(
        &self,
        shard: ShardId,
        after: Option<ConversationId>,
        limit: usize,
    ) -> Result<Vec<ConversationId>, StoreError> {
        self.live.scan(shard, after, limit).await
    }
}
