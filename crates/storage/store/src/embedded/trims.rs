//! Tracks the trim points of a replica's logs, and how far the trimmed rows have been deleted
//! ([`removal`]).
//!
//! [`removal`]: super::removal

use std::collections::BTreeMap;

use bytes::Bytes;
use fjall::Keyspace;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use wire::Slot;

use crate::cell::{Cell, ShardPrefix, Table, trimmed_shard};
use crate::trimmed::Trimmed;

/// The trim points and the deletion progress of one replica.
#[derive(Default)]
pub(super) struct Trims {
    known: RwLock<Trimmed>,
    /// For each shard, the slot before which all rows have been deleted. Not persisted, so deletion
    /// starts from the beginning after a restart.
    removed: Mutex<BTreeMap<ShardPrefix, Slot>>,
}

impl Trims {
    /// Loads the trim points from the mark table.
    pub(super) fn read(marks: &Keyspace) -> fjall::Result<Self> {
        let mut known = Trimmed::default();
        for row in marks.iter() {
            let (key, value) = row.into_inner()?;
            if trimmed_shard(Table::Mark, &key).is_some() {
                let (key, value) = (Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value));
                known.update(&Cell { table: Table::Mark, key, value });
            }
        }
        Ok(Self { known: RwLock::new(known), removed: Mutex::default() })
    }

    pub(super) fn known(&self) -> RwLockReadGuard<'_, Trimmed> {
        self.known.read()
    }

    /// Filters out the cells that would write trimmed log rows.
    pub(super) fn without_trimmed<'a>(
        &self,
        cells: impl Iterator<Item = &'a Cell>,
    ) -> Vec<&'a Cell> {
        let known = self.known();
        let may_be_written =
            |cell: &&Cell| cell.is_removal() || !known.covers(cell.table, &cell.key);
        cells.filter(may_be_written).collect()
    }

    /// Updates the trim points from cells that have been written.
    pub(super) fn update(&self, cells: &[&Cell]) {
        for cell in cells.iter().filter(|cell| trimmed_shard(cell.table, &cell.key).is_some()) {
            self.known.write().update(cell);
        }
    }

    /// Returns the logs that may still hold trimmed rows, each with the slot range of those rows.
    pub(super) fn unremoved(&self) -> Vec<(ShardPrefix, Slot, Slot)> {
        let removed = self.removed.lock();
        let from = |shard| removed.get(shard).copied().unwrap_or_default();
        let known = self.known();
        let all = known.iter().map(|(shard, before)| (*shard, from(shard), before));
        all.filter(|(_, from, before)| from < before).collect()
    }

    pub(super) fn set_removed(&self, shard: ShardPrefix, before: Slot) {
        self.removed.lock().insert(shard, before);
    }
}
