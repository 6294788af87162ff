//! Conditional writes, serialized per row.
//!
//! All replicas are in one process, so a lock orders the conditional writes of a row, and the
//! replicas only make them durable. An operation holds the lock while it reads the row from a
//! majority of the zone, evaluates the condition, and writes the new row to a majority. A row's
//! stamp is its version, (boot, count). `boot` increases with every process start and `count` with
//! every attempt, so an attempt with an unknown outcome never ties with the next one.
//!
//! **An in-doubt attempt is resolved before the row is used again.** Such an attempt may have
//! reached only a minority. The next operation writes the row that it read back to a majority with
//! a higher version, so the attempt is either committed or permanently superseded. Otherwise a
//! claimant could read that its claim failed, give up, and turn out to own the shard an hour later.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use conversation::shard::{Cas, CoreLease, Lease};
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use wire::{Durability, Epoch, Position, RegionId, ShardId, Slot, ZoneId};

use super::{Coordinator, Quorum, Replicas, Scan, Sync, Write};
use crate::cell::{
    Cell, Table, after_prefix, core_incarnation, core_key, cores_key, failed_over_key,
    key_record_key, shard_key,
};
use crate::contract::{CoreKey, StoreError};

/// Maximum number of cores listed per region. Far more than exist in practice, but few enough for
/// one read.
const CORES_MAX: usize = 4_096;

/// Identifies a conditionally written row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum RowKey {
    Shard(ShardId),
    Core(CoreKey),
    FailedOver(ZoneId, RegionId),
    KeyRecord(ZoneId),
}

impl RowKey {
    fn zone(self) -> ZoneId {
        match self {
            Self::Shard(shard) => shard.zone,
            Self::Core(core) => core.zone,
            Self::FailedOver(zone, _) | Self::KeyRecord(zone) => zone,
        }
    }

    /// Returns the region that the row refers to, or `own` if it belongs to the whole zone.
    fn region(self, own: RegionId) -> RegionId {
        match self {
            Self::Shard(shard) => crate::restore::region_of(shard, own),
            Self::Core(core) => core.region,
            Self::FailedOver(_, region) => region,
            Self::KeyRecord(_) => own,
        }
    }

    fn bytes(self) -> Vec<u8> {
        match self {
            Self::Shard(shard) => shard_key(shard),
            Self::Core(core) => core_key(core),
            Self::FailedOver(zone, region) => failed_over_key(zone, region),
            Self::KeyRecord(zone) => key_record_key(zone),
        }
    }

    fn name(self) -> String {
        match self {
            Self::Shard(shard) => shard.to_string(),
            Self::Core(core) => format!("a core in region {}", core.region.0),
            Self::FailedOver(_, region) => format!("region {}", region.0),
            Self::KeyRecord(zone) => format!("the keys of zone {}", zone.0),
        }
    }
}

/// The content of a conditionally written row.
pub(super) trait ConditionalRow: Serialize + DeserializeOwned + Send {
    /// Decodes the row. Returns `None` if this version cannot read it.
    fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

impl ConditionalRow for Lease {}

/// Whether a region is failed over. A missing row means that it is not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FailedOver(pub(super) bool);

impl ConditionalRow for FailedOver {}

impl ConditionalRow for CoreLease {}

impl ConditionalRow for Vec<u8> {}

/// The per-row locks, shared by all regions in the process.
#[derive(Debug)]
pub(crate) struct ConditionalWrites {
    boot: u64,
    row_states: Mutex<HashMap<RowKey, Arc<tokio::sync::Mutex<RowState>>>>,
}

#[derive(Debug, Default)]
struct RowState {
    /// Number of write attempts in this process.
    count: u64,
    /// True if no majority confirmed the last attempt and no operation has resolved it since.
    in_doubt: bool,
}

impl ConditionalWrites {
    /// Creates the lock table. `boot` must be higher than in any earlier process.
    pub(crate) fn new(boot: u64) -> Self {
        Self { boot, row_states: Mutex::default() }
    }

    fn row_state(&self, key: RowKey) -> Arc<tokio::sync::Mutex<RowState>> {
        let mut row_states = self.row_states.lock();
        row_states.entry(key).or_default().clone()
    }
}

impl<R: Replicas> Coordinator<R> {
    pub(super) async fn serial_read<T: ConditionalRow>(
        &self,
        key: RowKey,
    ) -> Result<Option<T>, StoreError> {
        let quorum = self.zone_majority(key.zone(), key.region(self.region))?;
        let row_state = self.conditional.row_state(key);
        let mut row_state = row_state.lock().await;
        let found = self.read_resolved(&quorum, key, &mut row_state).await?;
        self.decode_row(key, found)
    }

    /// Writes the lease that `change` returns. If it returns `None`, the write is rejected.
    pub(crate) async fn write_if(
        &self,
        shard: ShardId,
        change: impl Fn(&Lease) -> Option<Lease> + Send + std::marker::Sync,
    ) -> Result<Cas, StoreError> {
        self.write_row_if(RowKey::Shard(shard), |lease: Option<Lease>| {
            change(&lease.unwrap_or_default())
        })
        .await
    }

    /// Like [`Coordinator::write_if`], for any kind of row. The row may not exist yet.
    pub(super) async fn write_row_if<T: ConditionalRow>(
        &self,
        key: RowKey,
        change: impl Fn(Option<T>) -> Option<T> + Send + std::marker::Sync,
    ) -> Result<Cas, StoreError> {
        let quorum = self.zone_majority(key.zone(), key.region(self.region))?;
        let row_state = self.conditional.row_state(key);
        let mut row_state = row_state.lock().await;
        let found = self.read_resolved(&quorum, key, &mut row_state).await?;
        match change(self.decode_row(key, found)?) {
            None => Ok(Cas::Refused),
            Some(next) => {
                let bytes =
                    postcard::to_stdvec(&next).expect("plain data in memory always serializes");
                self.attempt_write(&quorum, key, &mut row_state, &bytes)
                    .await
                    .map(|()| Cas::Applied)
            }
        }
    }

    /// Returns all core leases of a region, except those from earlier processes, whose cores exited
    /// with them.
    pub(super) async fn serial_cores(
        &self,
        zone: ZoneId,
        region: RegionId,
    ) -> Result<Vec<CoreLease>, StoreError> {
        let quorum = self.zone_majority(zone, region)?;
        let prefix = cores_key(zone, region);
        let to = after_prefix(&prefix);
        let found = self
            .read_cells(&quorum, &Scan { table: Table::Lease, from: prefix, to, limit: CORES_MAX })
            .await?;
        let current_boot =
            found.iter().filter(|(_, stored)| stored.stamp.epoch.0 == self.conditional.boot);
        let incarnations = current_boot.filter_map(|(key, _)| core_incarnation(key));
        let leases = incarnations.map(|incarnation| {
            self.serial_read(RowKey::Core(CoreKey { zone, region, incarnation }))
        });
        Ok(try_join_all(leases).await?.into_iter().flatten().collect())
    }

    fn decode_row<T: ConditionalRow>(
        &self,
        key: RowKey,
        found: Option<Bytes>,
    ) -> Result<Option<T>, StoreError> {
        let unreadable = || StoreError::Corrupt {
            region: self.region,
            detail: format!("the conditional row of {} cannot be decoded", key.name()),
        };
        found.map(|bytes| T::decode(&bytes).ok_or_else(unreadable)).transpose()
    }

    /// Reads the row after resolving any in-doubt attempt.
    async fn read_resolved(
        &self,
        quorum: &Quorum,
        key: RowKey,
        row_state: &mut RowState,
    ) -> Result<Option<Bytes>, StoreError> {
        let found = self.read_cell(quorum, Table::Lease, &key.bytes()).await?;
        let is_first_use = row_state.count == 0;
        if let Some(found) = &found
            && found.stamp.epoch.0 == self.conditional.boot
        {
            row_state.count = row_state.count.max(found.stamp.slot.0);
        }
        // An earlier process may also have left an attempt in doubt.
        if row_state.in_doubt || (is_first_use && found.is_some()) {
            self.attempt_write(
                quorum,
                key,
                row_state,
                found.as_ref().map_or(NO_ROW, |found| &found.bytes),
            )
            .await?;
        }
        Ok(found.map(|found| found.bytes).filter(|bytes| bytes != NO_ROW))
    }

    async fn attempt_write(
        &self,
        quorum: &Quorum,
        key: RowKey,
        row_state: &mut RowState,
        bytes: &[u8],
    ) -> Result<(), StoreError> {
        row_state.count += 1;
        let was_in_doubt = std::mem::replace(&mut row_state.in_doubt, true);
        let stamp = Position { epoch: Epoch(self.conditional.boot), slot: Slot(row_state.count) };
        let cell = Cell::new(Table::Lease, key.bytes(), stamp, bytes);
        // Conditional rows are always decided by a majority of the zone, regardless of durability.
        let write = Write {
            zone: key.zone(),
            cells: vec![cell],
            sync: Sync::Disk(Durability::MultiRegion),
        };
        let result = self.write(quorum, write).await;
        row_state.in_doubt = match &result {
            Ok(()) => false,
            Err(error) => was_in_doubt || error.may_have_written(),
        };
        result
    }
}

/// Marks a row as absent. It supersedes an in-doubt attempt that would have created the row.
const NO_ROW: &[u8] = &[];

#[cfg(test)]
mod tests {
    use conversation::shard::{FenceMode, Nonce};
    use wire::NodeId;

    use super::*;

    #[test]
    fn a_lease_round_trips_and_other_bytes_are_rejected() {
        let owner: NodeId = "r3/core/a".parse().unwrap();
        let lease = Lease::default().claimed(Epoch(0), &owner, Nonce(5), FenceMode::Read).unwrap();
        assert_eq!(Lease::decode(&postcard::to_stdvec(&lease).unwrap()), Some(lease));
        assert_eq!(Lease::decode(b"not a lease"), None);
    }
}
