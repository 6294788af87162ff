//! Exports and imports the projection cells of a zone.

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::shard::Lease;
use wire::{ConversationId, Durability, Position, ShardId, ZoneId};

use super::{Coordinator, Replicas, Scan, Sync, Write};
use crate::cell::{Cell, Table, zone_of, zone_range};
use crate::contract::{Bulk, ExportPage, StoreError};

const ROWS_PER_PAGE: usize = 512;
/// The position of the conversation id in a key, after the zone and the kind.
const CONVERSATION: std::ops::Range<usize> = 3..26;

pub(crate) struct ZoneCells<R> {
    pub(crate) coordinator: Coordinator<R>,
    pub(crate) zone: ZoneId,
}

impl<R> ZoneCells<R> {
    fn malformed(&self) -> StoreError {
        StoreError::Corrupt { region: self.coordinator.region, detail: "a row is malformed".into() }
    }
}

#[boxed_async]
impl<R: Replicas> Bulk for ZoneCells<R> {
    fn format(&self) -> &'static str {
        "embedded"
    }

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
            let id = key.get(CONVERSATION).and_then(|id| ConversationId::from_bytes(id).ok());
            if id.ok_or_else(|| self.malformed())?.shard.durability == durability {
                rows = postcard::to_extend(&(key, stored.stamp, &stored.bytes), rows)
                    .expect("plain data in memory always serializes");
            }
        }
        let next = cells.get(ROWS_PER_PAGE).map(|(key, _)| key.to_vec());
        Ok(ExportPage { rows: rows.into(), next })
    }

    async fn import(&self, rows: Bytes) -> Result<(), StoreError> {
        let (store, zone) = (&self.coordinator, self.zone);
        let (mut rest, mut cells) = (&rows[..], Vec::new());
        while !rest.is_empty() {
            let row = postcard::take_from_bytes::<(&[u8], Position, &[u8])>(rest);
            let ((key, stamp, value), after) = row.map_err(|_| self.malformed())?;
            if zone_of(key) != Some(zone) {
                return Err(self.malformed());
            }
            cells.push(Cell::new(Table::Projection, key.to_vec(), stamp, value));
            rest = after;
        }
        let mut all = store.zone_majority(zone, store.region)?;
        all.needed = all.members.len();
        store.write(&all, Write { zone, cells, sync: Sync::Memory }).await
    }

    async fn put_lease(&self, shard: ShardId, lease: &Lease) -> Result<(), StoreError> {
        self.coordinator.write_if(shard, |_| Some(lease.clone())).await.map(drop)
    }
}
