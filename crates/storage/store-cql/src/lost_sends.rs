//! Removes the deduplication rows that remain in erased conversations. No change leads a scrub to
//! the row of a request that a failover has lost, and CQL cannot list a conversation's senders.

use std::collections::BTreeMap;
use std::sync::Arc;

use conversation::projection::{ClusteringKey, Kind, Partition, RowId, StampedRow};
use futures_util::future::try_join_all;
use scylla::value::Row;
use store::contract::{Rows as _, StoreError};
use wire::{ConversationId, Durability, RegionId, ShardId, UserId};

use super::handle::Handle;
use super::scan::Range;
use super::senders::OVERFLOW_PART;
use super::stamp::position_of;

/// Maximum number of conversations that are checked concurrently.
const CONCURRENT_CHECKS_MAX: usize = 16;

impl Handle {
    /// Scans one region's copy of the zone of the single-region shard `like`. Such a row may have
    /// reached no other region.
    pub(super) async fn remove_lost_sends(
        &self,
        like: ShardId,
        region: RegionId,
    ) -> Result<(), StoreError> {
        let (scylla, zones) = (self.scylla.clone(), Arc::clone(&self.zones));
        let replica = Self { scylla, target_region: region, is_local: true, zones };
        let (routing, statements) = replica.routing(like)?;
        let (routing, mut ranges) = (routing.for_rows(), Range::split_ring(0));
        while !ranges.is_empty() {
            let (rows, unread) =
                replica.scan_pages(&routing, &statements.scan_of_sends, ranges).await?;
            let mut by_conversation: BTreeMap<ConversationId, Vec<StampedRow>> = BTreeMap::new();
            for row in rows.into_iter().filter_map(removal) {
                by_conversation.entry(row.id.partition.conversation()).or_default().push(row);
            }
            for chunk in Vec::from_iter(by_conversation).chunks(CONCURRENT_CHECKS_MAX) {
                let removals: Vec<_> =
                    chunk.iter().map(|(id, rows)| replica.write_if_closed(*id, rows)).collect();
                try_join_all(removals).await?;
            }
            ranges = unread;
        }
        Ok(())
    }

    async fn write_if_closed(
        &self,
        id: ConversationId,
        rows: &[StampedRow],
    ) -> Result<(), StoreError> {
        let partition = Partition::Conversation(id);
        let closed = RowId { partition, kind: Kind::Closed, key: ClusteringKey::Only };
        if self.row(&closed).await?.is_some() {
            self.write_rows(id.shard, rows.to_vec()).await?;
        }
        Ok(())
    }
}

/// Returns the removal of a scanned row, if it names a sender in a single-region conversation.
fn removal(row: Row) -> Option<StampedRow> {
    let mut columns = row.columns.into_iter();
    let id = ConversationId::from_bytes(&columns.next()??.into_blob()?).ok()?;
    let sender = UserId::new(columns.next()??.into_string()?).ok()?;
    let part = columns.next()??.as_tinyint()?;
    let key = ClusteringKey::Encoded(columns.next()??.into_blob()?[..].into());
    let stamp = position_of(columns.next()??.as_bigint()?);
    let row = RowId { partition: Partition::Sender(id, sender), kind: Kind::Dedupe, key };
    (id.shard.durability == Durability::Region && part != OVERFLOW_PART)
        .then(|| StampedRow::removal(row, stamp))
}
