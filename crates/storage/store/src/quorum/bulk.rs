//! Exports and imports the projection cells of a zone.

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::projection::{Partition, StampedRow};
use conversation::shard::Lease;
use wire::change::RowPartition;
use wire::{Durability, ShardId, ZoneId};

use super::{Coordinator, Replicas, Scan, Sync, Write};
use crate::cell::{Cell, Stored, Table, zone_range};
use crate::contract::{Bulk, ExportPage, ExportedRow, StoreError};
use crate::row_keys;

const ROWS_PER_PAGE: usize = 512;

pub(crate) struct ZoneCells<R> {
    pub(crate) coordinator: Coordinator<R>,
    pub(crate) zone: ZoneId,
}

impl<R> ZoneCells<R> {
    fn malformed(&self) -> StoreError {
        StoreError::Corrupt { region: self.coordinator.region, detail: "a row is malformed".into() }
    }
}

fn exported(cell_key: &[u8], stored: &Stored) -> Option<ExportedRow> {
    let (partition, kind, key) = row_keys::parse(cell_key)?;
    let (conversation, partition) = match partition {
        Partition::Conversation(id) => (id, RowPartition::Conversation),
        Partition::Bucket(id, n) => (id, RowPartition::Bucket(n)),
        Partition::Sender(id, user) => (id, RowPartition::Sender(user)),
    };
    Some(ExportedRow {
        conversation,
        kind: kind.code(),
        key: Some((partition, Bytes::copy_from_slice(key))),
        stamp: stored.stamp,
        value: stored.bytes.clone(),
    })
}

#[boxed_async]
impl<R: Replicas> Bulk for ZoneCells<R> {
    async fn export(
        &self,
        durability: Durability,
        cursor: Option<Vec<u8>>,
    ) -> Result<ExportPage, StoreError> {
        let (store, zone) = (&self.coordinator, self.zone);
        let quorum = store.quorum(ShardId { zone, home: store.region, durability, n: 0 })?;
        let (first, to) = zone_range(zone);
        let from = cursor.unwrap_or(first);
        let scan = Scan { table: Table::Projection, from, to, limit: ROWS_PER_PAGE + 1 };
        let cells = store.read_cells(&quorum, &scan).await?;
        let mut rows = Vec::new();
        for (key, stored) in cells.iter().take(ROWS_PER_PAGE) {
            let row = exported(key, stored).ok_or_else(|| self.malformed())?;
            if row.conversation.shard.durability == durability {
                rows.push(row);
            }
        }
        let next = cells.get(ROWS_PER_PAGE).map(|(key, _)| key.to_vec());
        Ok(ExportPage { rows, next })
    }

    async fn import(&self, rows: Vec<StampedRow>) -> Result<(), StoreError> {
        let (store, zone) = (&self.coordinator, self.zone);
        let mut cells = Vec::new();
        for StampedRow { id, stamp, value } in rows {
            if id.partition.conversation().shard.zone != zone {
                return Err(self.malformed());
            }
            let key = row_keys::key(id.kind, &id.partition, &id.key);
            cells.push(Cell::new(Table::Projection, key, stamp, &value));
        }
        let mut all = store.zone_majority(zone, store.region)?;
        all.needed = all.members.len();
        store.write(&all, Write { zone, cells, sync: Sync::Memory }).await
    }

    async fn put_lease(&self, shard: ShardId, lease: &Lease) -> Result<(), StoreError> {
        self.coordinator.write_if(shard, |_| Some(lease.clone())).await.map(drop)
    }
}
