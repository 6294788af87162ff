//! Lists the cells that a database has received since an earlier commit, without reading the table
//! files that are older. fjall stores the sequence number of its batch with every cell.

use std::time::{Duration, Instant};

use fjall::{AbstractTree as _, Keyspace, Slice};
use wire::ZoneId;

use super::engine::{Engine, Seqno, damaged};
use crate::cell::{Table, zone_range};
use crate::quorum::ReplicaError;

const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Engine {
    /// Passes the engine key and value of each cell that was written after `since` to `accept`, in
    /// any order, and returns whether it accepted all. An overwritten value may be included.
    pub(super) fn all_written_since(
        &self,
        since: Seqno,
        zone: ZoneId,
        table: Table,
        mut accept: impl FnMut(&[u8], &[u8]) -> Result<bool, ReplicaError>,
    ) -> Result<bool, ReplicaError> {
        let is_new = |seqno| Seqno(Some(seqno)) > since;
        let (from, to) = zone_range(zone);
        let keys = Slice::from(from)..Slice::from(to);
        let keyspace = self.table(table);
        // Cells move from the active memtable through a sealed one, which cannot be read, to a file.
        let memtable = keyspace.tree.active_memtable();
        wait_for_flush(keyspace)?;
        let version = keyspace.tree.current_version();
        let files = version.iter_tables().filter(|file| is_new(file.get_highest_seqno()));
        for item in memtable.iter().map(Ok).chain(files.flat_map(|file| file.range(keys.clone()))) {
            let item = item.map_err(|error| damaged(error.into()))?;
            let key = &item.key.user_key;
            if is_new(item.key.seqno) && keys.contains(key) && !accept(key, &item.value)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

#[expect(clippy::disallowed_methods, reason = "repairs and purges have their own threads")]
fn wait_for_flush(keyspace: &Keyspace) -> Result<(), ReplicaError> {
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    while keyspace.sealed_memtable_count() > 0 {
        if Instant::now() >= deadline {
            return Err(ReplicaError::Overloaded);
        }
        std::thread::sleep(FLUSH_POLL_INTERVAL);
    }
    Ok(())
}
