//! One simulated replica, with its readable, synced and unsynced data.

use std::collections::BTreeMap;

use bytes::Bytes;
use wire::ZoneId;

use crate::cell::{self, Cell, Stored, Table, zone_of};
use crate::purge::Filter;
use crate::quorum::{ReplicaError, Scan};
use crate::trimmed::Trimmed;

type Cells = BTreeMap<(Table, Bytes), Bytes>;

/// The winning cell of each key, excluding trimmed log rows.
#[derive(Clone, Debug, Default)]
struct Rows {
    cells: Cells,
    trimmed: Trimmed,
}

#[derive(Debug, Default)]
pub(super) struct Replica {
    pub(super) is_up: bool,
    /// Incremented on every crash, so that a sync started before the crash has no effect.
    pub(super) incarnation: u64,
    /// The data visible to reads.
    rows: Rows,
    /// The data that is guaranteed to survive a machine crash.
    synced: Rows,
    /// The cells written since the last sync, in order.
    unsynced: Vec<Cell>,
    /// Synced log rows that have been trimmed, retained for the checker.
    trimmed_rows: Cells,
}

impl Replica {
    pub(super) fn empty() -> Self {
        Self { is_up: true, ..Self::default() }
    }

    pub(super) fn write(&mut self, cells: &[Cell]) {
        for cell in cells {
            self.rows.put(cell);
            self.unsynced.push(cell.clone());
        }
    }

    /// Returns the number of unsynced cells.
    pub(super) fn unsynced(&self) -> usize {
        self.unsynced.len()
    }

    /// Syncs the first `count` unsynced cells.
    pub(super) fn sync(&mut self, count: usize) {
        for cell in self.unsynced.drain(..count.min(self.unsynced.len())) {
            self.trimmed_rows.extend(self.synced.put(&cell));
        }
    }

    /// Crashes the replica, keeping only the first `surviving` unsynced cells.
    pub(super) fn crash(&mut self, surviving: usize) {
        self.is_up = false;
        self.incarnation += 1;
        self.sync(surviving);
        self.unsynced.clear();
        self.rows = self.synced.clone();
    }

    pub(super) fn get(&self, table: Table, key: &[u8]) -> Result<Option<Stored>, ReplicaError> {
        let key = Bytes::copy_from_slice(key);
        self.rows.cells.get(&(table, key.clone())).map(|value| unseal(&key, value)).transpose()
    }

    pub(super) fn scan(&self, scan: &Scan) -> Result<Vec<(Bytes, Stored)>, ReplicaError> {
        if scan.from >= scan.to {
            return Ok(Vec::new());
        }
        let key = |key: &[u8]| (scan.table, Bytes::copy_from_slice(key));
        let rows = self.rows.cells.range(key(&scan.from)..key(&scan.to)).take(scan.limit);
        rows.map(|((_, key), value)| Ok((key.clone(), unseal(key, value)?))).collect()
    }

    /// Returns all cells of a zone.
    pub(super) fn cells(&self, zone: ZoneId) -> Vec<Cell> {
        let rows = self.rows.cells.iter().filter(|((_, key), _)| zone_of(key) == Some(zone));
        rows.map(|((table, key), value)| Cell {
            table: *table,
            key: key.clone(),
            value: value.clone(),
        })
        .collect()
    }

    /// Writes those of the cells that this replica is missing. Returns their number.
    pub(super) fn merge_missing(&mut self, cells: Vec<Cell>) -> usize {
        let missing: Vec<Cell> = cells.into_iter().filter(|cell| self.rows.accepts(cell)).collect();
        self.write(&missing);
        missing.len()
    }

    /// Syncs all cells, and drops those that `filter` rejects.
    pub(super) fn purge(&mut self, filter: &mut Filter) {
        self.sync(usize::MAX);
        self.synced.cells.retain(|(table, key), value| filter.keeps(*table, key, value));
        self.rows = self.synced.clone();
    }

    /// Returns whether this cell is on disk, or was until its log was trimmed.
    pub(super) fn has_synced(&self, table: Table, key: &Bytes) -> bool {
        let key = (table, key.clone());
        self.synced.cells.contains_key(&key) || self.trimmed_rows.contains_key(&key)
    }

    /// Returns all readable log rows, and those that have been trimmed.
    pub(super) fn log(&self) -> impl Iterator<Item = Stored> {
        let cells = self.trimmed_rows.iter().chain(&self.synced.cells).chain(&self.rows.cells);
        let rows = cells.filter(|((table, _), _)| *table == Table::Log);
        rows.filter_map(|((_, key), value)| unseal(key, value).ok())
    }

    /// Returns the log rows in this key range that are on disk, and those that have been trimmed.
    pub(super) fn full_log(&self, from: &[u8], to: &[u8]) -> impl Iterator<Item = (Bytes, Stored)> {
        let key = |key: &[u8]| (Table::Log, Bytes::copy_from_slice(key));
        let range = key(from)..key(to);
        let rows = self.trimmed_rows.range(range.clone()).chain(self.synced.cells.range(range));
        rows.filter_map(|((_, key), value)| Some((key.clone(), unseal(key, value).ok()?)))
    }

    /// Returns the key and value of each projection row that is not removed.
    pub(super) fn live_rows(self) -> Vec<(Bytes, Bytes)> {
        let rows =
            self.rows.cells.into_iter().filter(|((table, _), _)| *table == Table::Projection);
        rows.filter_map(|((_, key), value)| Some((key.clone(), unseal(&key, &value).ok()?.bytes)))
            .filter(|(_, value)| !value.is_empty())
            .collect()
    }

    pub(super) fn contains_bytes(&self, needle: &[u8]) -> bool {
        let found = |bytes: &[u8]| bytes.windows(needle.len()).any(|window| window == needle);
        let cells = self.rows.cells.iter().chain(&self.synced.cells);
        cells.into_iter().any(|((_, key), value)| found(key) || found(value))
    }
}

impl Rows {
    /// Stores the cell if it wins the merge. If the cell trims a log, returns the removed rows.
    fn put(&mut self, cell: &Cell) -> Cells {
        if self.accepts(cell) {
            self.cells.insert((cell.table, cell.key.clone()), cell.value.clone());
        }
        if self.trimmed.update(cell).is_none() {
            return Cells::new();
        }
        let Self { cells, trimmed } = self;
        cells.extract_if(.., |(table, key), _| trimmed.covers(*table, key)).collect()
    }

    fn accepts(&self, cell: &Cell) -> bool {
        if self.trimmed.covers(cell.table, &cell.key) {
            return false;
        }
        let key = (cell.table, cell.key.clone());
        let Some(existing) = self.cells.get(&key) else { return true };
        match (cell::peek(&cell.key, &cell.value), cell::peek(&cell.key, existing)) {
            (Ok(new), Ok(existing)) => cell::beats(new, existing),
            (new, _) => new.is_ok(),
        }
    }
}

fn unseal(key: &[u8], value: &[u8]) -> Result<Stored, ReplicaError> {
    cell::unseal(key, value).map_err(|error| ReplicaError::Damaged(error.to_string()))
}
