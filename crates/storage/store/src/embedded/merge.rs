//! Merges a batch of cells into the engine. For each key, only the winning cell is inserted, in key
//! order.
//!
//! Adjacent keys share their search path in the memtable, so a sorted batch is cheaper to insert.

use super::commit::Commit;
use super::engine::{self, Engine};
use super::versions;
use crate::cell::{self, Cell};
use crate::quorum::ReplicaError;

/// Writes the cells that win against the stored values, as one commit.
pub(super) fn write<'a>(
    engine: &Engine,
    cells: impl Iterator<Item = &'a Cell>,
    commit: Commit,
    to_disk: bool,
) -> Result<(), ReplicaError> {
    let mut cells: Vec<&Cell> = engine.trims.without_trimmed(cells);
    cells.sort_unstable_by(|a, b| sort_key(a).cmp(&sort_key(b)));
    let mut batch = engine.batch(cells.len() + 1);
    for same in cells.chunk_by(|a, b| sort_key(a) == sort_key(b)) {
        let new = best(same)?;
        if is_blind_write(new) || beats_stored(engine, new)? {
            batch.insert(new);
        }
    }
    batch.commit(commit, to_disk).map_err(engine::damaged)?;
    engine.trims.update(&cells);
    Ok(())
}

fn sort_key(cell: &Cell) -> (u8, &[u8]) {
    (cell.table as u8, &cell.key)
}

/// Returns the winner among cells with the same key. `same` must not be empty.
fn best<'a>(same: &[&'a Cell]) -> Result<&'a Cell, ReplicaError> {
    let mut best = same[0];
    for &other in &same[1..] {
        // A removal only ever shares its key with other removals.
        if !other.is_removal() && beats(&other.key, &other.value, &best.value)? {
            best = other;
        }
    }
    Ok(best)
}

/// Returns whether the cell can be inserted without reading the stored value, because that value is
/// either identical or kept as a separate version.
fn is_blind_write(new: &Cell) -> bool {
    new.table.is_write_once() || versions::is_versioned(new.table, &new.key)
}

fn beats_stored(engine: &Engine, new: &Cell) -> Result<bool, ReplicaError> {
    match engine.raw(new.table, &new.key)? {
        Some(stored) => beats(&new.key, &new.value, &stored),
        None => Ok(true),
    }
}

/// Returns whether `new` wins against `stored`. A corrupt stored value always loses.
fn beats(key: &[u8], new: &[u8], stored: &[u8]) -> Result<bool, ReplicaError> {
    let new = cell::peek(key, new).map_err(|e| ReplicaError::Damaged(e.to_string()))?;
    Ok(cell::peek(key, stored).map_or(true, |stored| cell::beats(new, stored)))
}
