//! Anti-entropy repair: a replica copies the writes that it missed from the other replicas.
//!
//! A zone's keys form one range of each table, so two replicas are compared by iterating over both
//! ranges in step. A cell is copied if it wins against the local one. Nothing is deleted, but rows
//! that either replica knows to be trimmed are not copied. Only zones that both replicas belong to
//! are compared. The comparison reads all rows of the zone on both sides, which takes well under a
//! second for 100,000 rows in memory. A store too large for that is also too large for one machine.

use bytes::Bytes;
use fjall::Slice;
use wire::ZoneId;

use super::engine::Engine;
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
    mut sink: impl FnMut(Vec<Cell>) -> Result<(), ReplicaError>,
) -> Result<u64, ReplicaError> {
    let (from, to) = zone_range(zone);
    let mut count = 0;
    let mut chunk = Vec::new();
    let mut bytes = 0;
    for table in Table::ALL {
        let mut local_rows = walk(local, table, &from, &to);
        for row in walk(remote, table, &from, &to) {
            let (key, value) = row?;
            if local.trims.known().covers(table, &key) || remote.trims.known().covers(table, &key) {
                continue;
            }
            if !is_missing(&mut local_rows, &key, &value)? {
                continue;
            }
            count += 1;
            bytes += key.len() + value.len();
            chunk.push(Cell { table, key, value: Bytes::copy_from_slice(&value) });
            if chunk.len() >= CHUNK_CELLS || bytes >= CHUNK_BYTES {
                sink(std::mem::take(&mut chunk))?;
                bytes = 0;
            }
        }
    }
    if !chunk.is_empty() {
        sink(chunk)?;
    }
    Ok(count)
}

fn walk<'a>(engine: &'a Engine, table: Table, from: &[u8], to: &[u8]) -> Rows<'a> {
    let rows: Box<dyn Iterator<Item = _>> = Box::new(engine.raw_rows(table, from, to));
    rows.peekable()
}

/// Advances the local rows to `key`, and returns whether that key is missing locally or has a
/// losing value.
fn is_missing(local_rows: &mut Rows<'_>, key: &[u8], value: &[u8]) -> Result<bool, ReplicaError> {
    while local_rows.next_if(|row| row.as_ref().is_ok_and(|(local, _)| **local < *key)).is_some() {}
    let local = match local_rows.peek() {
        Some(Ok((local, value))) if **local == *key => Some(value.clone()),
        Some(Err(error)) => return Err(error.clone()),
        _ => None,
    };
    if local.as_ref().is_some_and(|local| **local == *value) {
        return Ok(false);
    }
    let Ok(remote) = cell::peek(key, value) else { return Ok(false) };
    Ok(match local {
        None => true,
        Some(local) => cell::peek(key, &local).map_or(true, |local| cell::beats(remote, local)),
    })
}
