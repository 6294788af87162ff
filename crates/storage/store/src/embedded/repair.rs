//! Anti-entropy repair: a replica copies the writes that it missed from the other replicas.
//!
//! A zone's keys form one range of each table, so two replicas are compared by iterating over both
//! ranges in step. A cell is copied if it wins against the local one. Nothing is deleted, but rows
//! that either replica knows to be trimmed are not copied. Only zones that both replicas belong to
//! are compared. If the replicas are known to have been [equal](super::replicated) at some point,
//! only the cells that were written since are compared.

use bytes::Bytes;
use fjall::Slice;
use wire::ZoneId;

use super::engine::{Engine, Seqno};
use super::versions;
use crate::cell::{self, Cell, Table, zone_range};
use crate::quorum::ReplicaError;

/// Maximum number of cells copied per chunk.
const CHUNK_CELLS: usize = 1024;
const CHUNK_BYTES: usize = 1024 * 1024;

type Rows<'a> =
    std::iter::Peekable<Box<dyn Iterator<Item = Result<(Bytes, Slice), ReplicaError>> + 'a>>;

/// Finds the cells of the zone in `remote` that are missing or older in `local`, and passes them to
/// `sink` in chunks. Corrupt rows in `remote` are skipped. Returns the number of cells found.
pub(super) fn copy_missing(
    local: &Engine,
    remote: &Engine,
    zone: ZoneId,
    sink: impl FnMut(Vec<Cell>) -> Result<(), ReplicaError>,
) -> Result<u64, ReplicaError> {
    let (from, to) = zone_range(zone);
    let mut chunks = Chunks::new(sink);
    for table in Table::ALL {
        let mut local_rows = walk(local, table, &from, &to);
        for row in walk(remote, table, &from, &to) {
            let (key, value) = row?;
            if !is_trimmed([local, remote], table, &key)
                && wins(&key, &value, seek(&mut local_rows, &key)?)
            {
                chunks.push(table, &key, &value)?;
            }
        }
    }
    chunks.finish()
}

/// Like [`copy_missing`], for the keys that `remote` has written after `since`.
pub(super) fn copy_recent(
    local: &Engine,
    remote: &Engine,
    zone: ZoneId,
    since: Seqno,
    sink: impl FnMut(Vec<Cell>) -> Result<(), ReplicaError>,
) -> Result<u64, ReplicaError> {
    let mut chunks = Chunks::new(sink);
    for table in Table::ALL {
        remote.all_written_since(since, zone, table, |key, value| {
            let key = versions::cell_key(table, key);
            if !is_trimmed([local, remote], table, key)
                && wins(key, value, local.raw(table, key)?)
                && remote.raw(table, key)?.is_some_and(|newest| *newest == *value)
            {
                chunks.push(table, key, value)?;
            }
            Ok(true)
        })?;
    }
    chunks.finish()
}

struct Chunks<F> {
    sink: F,
    cells: Vec<Cell>,
    bytes: usize,
    count: u64,
}

impl<F: FnMut(Vec<Cell>) -> Result<(), ReplicaError>> Chunks<F> {
    fn new(sink: F) -> Self {
        Self { sink, cells: Vec::new(), bytes: 0, count: 0 }
    }

    fn push(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), ReplicaError> {
        self.count += 1;
        self.bytes += key.len() + value.len();
        let [key, value] = [key, value].map(Bytes::copy_from_slice);
        self.cells.push(Cell { table, key, value });
        if self.cells.len() >= CHUNK_CELLS || self.bytes >= CHUNK_BYTES {
            (self.sink)(std::mem::take(&mut self.cells))?;
            self.bytes = 0;
        }
        Ok(())
    }

    fn finish(mut self) -> Result<u64, ReplicaError> {
        if !self.cells.is_empty() {
            (self.sink)(self.cells)?;
        }
        Ok(self.count)
    }
}

fn is_trimmed(engines: [&Engine; 2], table: Table, key: &[u8]) -> bool {
    engines.iter().any(|engine| engine.trims.known().covers(table, key))
}

fn walk<'a>(engine: &'a Engine, table: Table, from: &[u8], to: &[u8]) -> Rows<'a> {
    let rows: Box<dyn Iterator<Item = _>> = Box::new(engine.raw_rows(table, from, to));
    rows.peekable()
}

/// Advances the local rows to `key`, and returns its value.
fn seek(local_rows: &mut Rows<'_>, key: &[u8]) -> Result<Option<Slice>, ReplicaError> {
    while local_rows.next_if(|row| row.as_ref().is_ok_and(|(local, _)| **local < *key)).is_some() {}
    match local_rows.peek() {
        Some(Ok((local, value))) if **local == *key => Ok(Some(value.clone())),
        Some(Err(error)) => Err(error.clone()),
        _ => Ok(None),
    }
}

/// Returns whether a remote value is intact, and the local one is missing, corrupt or older.
fn wins(key: &[u8], value: &[u8], local: Option<Slice>) -> bool {
    if local.as_ref().is_some_and(|local| **local == *value) {
        return false;
    }
    let Ok(remote) = cell::peek(key, value) else { return false };
    local.is_none_or(|local| cell::peek(key, &local).map_or(true, |it| cell::beats(remote, it)))
}
