//! Flushes the memtables of a replica that has become idle, which would otherwise stay in memory
//! until further writes fill them.

use super::engine::Engine;

/// Number of steps over which the growth of the memtables is measured.
const STEPS_PER_PERIOD: u32 = 10;
/// A replica is idle if its memtables grow by less than this in a period.
const IDLE_GROWTH_BYTES: u64 = 128 * 1024;
/// Smaller memtables are kept, because many small files would cause frequent compactions.
const FLUSH_BYTES_MIN: u64 = 4 * 1024 * 1024;

#[derive(Default)]
pub(super) struct IdleFlush {
    steps: u32,
    /// The size of the memtables at the start of this period.
    bytes_before: u64,
    /// The number of keyspaces that the current flush has not reached yet.
    remaining: usize,
}

impl IdleFlush {
    /// Starts at most one flush, and does not wait for it. Called once per second.
    pub(super) fn step(&mut self, engine: &Engine) -> fjall::Result<()> {
        // fjall frees a flushed memtable only when the flush after the next one starts, so the
        // keyspaces are flushed one at a time, and the small ones last.
        let keyspaces = engine.keyspaces_largest_first();
        if keyspaces.iter().any(|keyspace| keyspace.sealed_memtable_count() > 0) {
            return Ok(());
        }
        if self.remaining > 0 {
            let next = keyspaces[keyspaces.len() - self.remaining];
            self.remaining -= 1;
            return next.rotate_memtable().map(drop);
        }
        self.steps = (self.steps + 1) % STEPS_PER_PERIOD;
        if self.steps == 0 {
            let bytes = engine.memtable_bytes();
            if bytes >= FLUSH_BYTES_MIN && bytes.abs_diff(self.bytes_before) < IDLE_GROWTH_BYTES {
                self.remaining = keyspaces.len();
            }
            self.bytes_before = bytes;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::engine::Sizes;
    use super::*;
    use crate::cell::Table;

    #[tokio::test]
    async fn memtables_are_flushed_only_after_writes_have_stopped() {
        let dir = tempfile::tempdir().unwrap();
        let sizes = Sizes { cache_bytes: 1 << 20, memtable_bytes: 64 << 20 };
        let (engine, _) = Engine::open(dir.path(), sizes).unwrap();
        let table = engine.table(Table::Projection);
        let mut flush = IdleFlush::default();
        for row in 0..100_u32 {
            table.insert(row.to_be_bytes(), vec![0_u8; 64 * 1024]).unwrap();
            flush.step(&engine).unwrap();
        }
        assert_eq!(table.sealed_memtable_count() + table.table_count(), 0);
        let flushed = async {
            while engine.memtable_bytes() > 0 {
                flush.step(&engine).unwrap();
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), flushed).await.unwrap();
        assert_eq!(table.len().unwrap(), 100);
    }
}
