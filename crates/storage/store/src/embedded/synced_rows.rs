//! Remembers the log rows that a replica has just synced.
//!
//! A replica receives each frame of a multi-region shard twice: as its region's vote, and as the
//! owner's write to the whole zone. The second copy needs neither a write nor a sync.

use std::collections::VecDeque;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::cell::Table;
use crate::quorum::{Sync, Write};

/// The two copies arrive close together. A row that has been forgotten is written again.
const ROWS_MAX: usize = 64;

/// The hash of a row's value, and its key. The value itself must not outlive a purge.
type Fingerprint = (u64, Bytes);

#[derive(Default)]
pub(super) struct SyncedRows(VecDeque<Fingerprint>);

impl SyncedRows {
    /// Records a write that has been committed.
    pub(super) fn record(&mut self, write: &Write) {
        if let Some(row) = fingerprint(write) {
            self.0.truncate(ROWS_MAX - 1);
            self.0.push_front(row);
        }
    }

    pub(super) fn contains(&self, write: &Write) -> bool {
        fingerprint(write).is_some_and(|row| self.0.contains(&row))
    }
}

fn fingerprint(write: &Write) -> Option<Fingerprint> {
    let [cell] = &write.cells[..] else { return None };
    let is_synced = write.sync == Sync::Disk(wire::Durability::MultiRegion);
    (is_synced && cell.table == Table::Log && !cell.is_removal())
        .then(|| (xxh3_64(&cell.value), cell.key.clone()))
}

#[cfg(test)]
mod tests {
    use wire::{Durability, Epoch, Position, RegionId, ShardId, Slot, ZoneId};

    use super::super::{Embedded, EmbeddedOptions};

    #[tokio::test]
    async fn a_frame_and_its_vote_take_one_commit() {
        let (dir, home) = (tempfile::tempdir().unwrap(), RegionId(1));
        let shard = ShardId { zone: ZoneId(1), home, durability: Durability::MultiRegion, n: 0 };
        let zones = vec![(shard.zone, vec![home])];
        let options = EmbeddedOptions::new(dir.path(), vec![(home, "one".into())], zones);
        let (embedded, _) = Embedded::open(options).unwrap();
        let engine = embedded.shared.replica(home).unwrap().engine().unwrap();
        let (store, before) = (embedded.store(home), engine.last_commit().unwrap().number);
        for (epoch, slot) in [(1, 0), (1, 1), (2, 1)] {
            let at = Position { epoch: Epoch(epoch), slot: Slot(slot) };
            store.local().append(shard, at, "frame".into()).await.unwrap();
            store.append(shard, at, "frame".into()).await.unwrap();
        }
        assert_eq!(engine.last_commit().unwrap().number - before, 3);
        assert_eq!(store.read_log(shard, Slot(0), 9).await.unwrap().len(), 3);
    }
}
