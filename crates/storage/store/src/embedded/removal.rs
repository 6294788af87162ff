//! Deletes trimmed log rows from a replica's files.
//!
//! The trim mark is written first ([`Log::trim_log`](crate::Log::trim_log)) and hides the rows
//! immediately. The rows are then deleted in small batches in the background, through the commit
//! thread like any other write. A crash in between leaves hidden rows, which are deleted after the
//! next startup. The engine reclaims their space during compaction.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot;
use wire::Slot;

use super::engine::{Engine, damaged};
use super::queue::Completion;
use super::region_replica::{RegionReplica, Shared};
use crate::cell::{Cell, ShardPrefix, Table, first_log_key, log_position, zone_of};
use crate::quorum::{ReplicaError, Sync, Write};

/// Number of rows deleted per write.
const ROWS_PER_WRITE: usize = 256;
/// Maximum number of rows that a replica deletes per round. A round runs once per second.
const ROWS_PER_ROUND: usize = 4 * 1024;

impl Shared {
    /// Runs one round of deletions on every replica.
    pub(super) fn remove_trimmed(&self) {
        // A purge leaves trimmed rows out of its copy. It would still replay their deletions, and
        // the next purge would take that of a void frame as a reason to copy the replica again.
        if self.maintenance.is_locked() {
            return;
        }
        for replica in self.replicas() {
            if let Err(error) = remove_trimmed(replica) {
                tracing::debug!(
                    region = replica.region.0,
                    ?error,
                    "failed to delete trimmed log rows, retrying later"
                );
            }
        }
    }
}

fn remove_trimmed(replica: &RegionReplica) -> Result<(), ReplicaError> {
    let engine = replica.engine()?;
    let mut budget = ROWS_PER_ROUND;
    for (shard, from, before) in engine.trims.unremoved() {
        let keys = log_keys(&engine, &shard, from, before, budget)?;
        // Several rows may share the last slot.
        let last = keys.last().and_then(|key| log_position(key)).map(|at| at.slot);
        let end = last.filter(|_| keys.len() == budget).unwrap_or(before);
        budget -= keys.len();
        remove(replica, &keys)?;
        engine.trims.set_removed(shard, end);
        if budget == 0 {
            break;
        }
    }
    Ok(())
}

/// Returns at most `limit` keys of the log rows in the slot range.
fn log_keys(
    engine: &Engine,
    shard: &ShardPrefix,
    from: Slot,
    before: Slot,
    limit: usize,
) -> Result<Vec<Bytes>, ReplicaError> {
    let bounds = first_log_key(shard, from)..first_log_key(shard, before);
    let rows = engine.table(Table::Log).range(bounds).take(limit);
    rows.map(|row| Ok(Bytes::copy_from_slice(&row.key().map_err(damaged)?))).collect()
}

/// Deletes these rows. Submits all writes before waiting for any, because each write has to queue
/// on a busy replica.
fn remove(replica: &RegionReplica, keys: &[Bytes]) -> Result<(), ReplicaError> {
    let mut in_flight = Vec::new();
    for keys in keys.chunks(ROWS_PER_WRITE) {
        let Some(zone) = keys.first().and_then(|key| zone_of(key)) else { continue };
        let cells = keys.iter().map(|key| Cell::removal(Table::Log, key.clone())).collect();
        let (done, written) = oneshot::channel();
        replica.submit(
            Arc::new(Write { zone, cells, sync: Sync::Memory }),
            Completion::Notify(done),
        )?;
        in_flight.push(written);
    }
    for written in in_flight {
        written.blocking_recv().unwrap_or(Err(ReplicaError::Unreachable))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use wire::{Durability, Epoch, Position, RegionId, ShardId, ZoneId};

    use super::super::commit::Commit;
    use super::super::engine::Sizes;
    use super::super::merge;
    use super::*;
    use crate::cell::{log_key, shard_key, trimmed_key};

    const SIZES: Sizes = Sizes { cache_bytes: 1 << 20, memtable_bytes: 1 << 20 };

    fn shard(n: u16) -> ShardId {
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n }
    }

    fn row(n: u16, slot: u64) -> Cell {
        let at = Position { epoch: Epoch(1), slot: Slot(slot) };
        Cell::new(Table::Log, log_key(shard(n), at), at, b"a frame")
    }

    fn write(engine: &Engine, cells: &[Cell]) {
        let number = engine.last_commit().unwrap().number + 1;
        merge::write(engine, cells.iter(), Commit { number, synced_before: 0 }, false).unwrap();
    }

    /// Deletes rows like [`remove_trimmed`], in at most `commits` commits.
    fn remove(engine: &Engine, commits: usize) {
        let prefix: ShardPrefix = shard_key(shard(1)).try_into().unwrap();
        for _ in 0..commits {
            let keys = log_keys(engine, &prefix, Slot(0), Slot(700), ROWS_PER_WRITE).unwrap();
            let cells: Vec<_> =
                keys.into_iter().map(|key| Cell::removal(Table::Log, key)).collect();
            write(engine, &cells);
        }
    }

    #[test]
    fn deletion_of_trimmed_rows_resumes_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let (engine, closed) = Engine::open(dir.path(), SIZES).unwrap();
        let rows: Vec<_> = (0..1_000).map(|slot| row(1, slot)).collect();
        write(&engine, &rows);
        write(&engine, &[row(2, 3)]);
        let stamp = Position { epoch: Epoch(0), slot: Slot(700) };
        // The same batch contains a row that the trim mark hides.
        let mark = Cell::new(Table::Mark, trimmed_key(shard(1)), stamp, &[]);
        write(&engine, &[row(1, 5), mark]);
        assert_eq!(engine.trims.unremoved().len(), 1);
        remove(&engine, 1);
        assert_eq!(engine.table(Table::Log).len().unwrap(), 1_001 - ROWS_PER_WRITE);
        drop(engine);
        assert!(closed.wait_blocking(std::time::Duration::from_secs(10)));

        let (engine, _) = Engine::open(dir.path(), SIZES).unwrap();
        assert_eq!(engine.trims.unremoved().len(), 1, "deletion resumes");
        remove(&engine, 3);
        assert_eq!(engine.table(Table::Log).len().unwrap(), 301);
        write(&engine, &[row(1, 699)]);
        assert_eq!(
            engine.table(Table::Log).len().unwrap(),
            301,
            "a late write of a trimmed row is ignored"
        );
    }
}
