//! Keeps a replica's core leases and freshness times in memory, so that an idle store writes
//! nothing to disk.
//!
//! A core lease matters only while its core can run, and every core ends with this process. Until
//! then the cells must never be lost, because that could undo a renewal or a revocation. They
//! therefore outlive a kill, rebuild or purge of the replica. A missing freshness time only widens
//! the estimated loss of a failover.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::cell::{self, Stored, Table};
use crate::quorum::{ReplicaError, Scan, Write};

/// Has one cell for each incarnation of a core, and one for each follower of a shard.
#[derive(Default)]
pub(super) struct Heartbeats(Mutex<BTreeMap<(Table, Bytes), Stored>>);

impl Heartbeats {
    /// Returns whether the write belongs here. No write mixes heartbeats with other cells.
    pub(super) fn accepts(write: &Write) -> bool {
        !write.cells.is_empty()
            && write.cells.iter().all(|it| cell::is_heartbeat(it.table, &it.key))
    }

    pub(super) fn write(&self, write: &Write) -> Result<(), ReplicaError> {
        let mut cells = self.0.lock();
        for cell in &write.cells {
            let new = cell::unseal(&cell.key, &cell.value)
                .map_err(|error| ReplicaError::Damaged(error.to_string()))?;
            let key = (cell.table, cell.key.clone());
            if cells.get(&key).is_none_or(|old| new.beats(old)) {
                cells.insert(key, new);
            }
        }
        Ok(())
    }

    pub(super) fn get(&self, table: Table, key: &[u8]) -> Option<Stored> {
        self.0.lock().get(&(table, Bytes::copy_from_slice(key))).cloned()
    }

    pub(super) fn scan(&self, scan: &Scan) -> Vec<(Bytes, Stored)> {
        let [from, to] =
            [&scan.from, &scan.to].map(|key| (scan.table, Bytes::copy_from_slice(key)));
        let cells = self.0.lock();
        let found = cells.range(from..to).take(scan.limit);
        found.map(|((_, key), stored)| (key.clone(), stored.clone())).collect()
    }
}
