//! A cache of log pages, shared by all readers of a shard that have fallen behind the ring buffer.

use std::collections::VecDeque;
use std::sync::Arc;

use conversation::log::LogRow;
use store::Store;
use tokio::sync::{Mutex, watch};
use wire::{ShardId, Slot};

use crate::retry::retry_read;

/// Number of log rows per page.
pub(super) const ROWS_MAX: usize = 64;
/// Number of cached pages. Lagging readers are rarely at the same position, so several are kept.
const PAGES_MAX: usize = 4;

/// The most recently read pages of one term. Only full pages without gaps are cached, because those
/// never change.
#[derive(Default)]
pub(super) struct Pages {
    latest: Mutex<VecDeque<(Slot, Arc<Vec<LogRow>>)>>,
}

impl Pages {
    /// Returns a page of rows starting at `from`. Reads are serialized, so a concurrent caller
    /// finds the page in the cache.
    pub(super) async fn read(
        &self,
        store: &dyn Store,
        shard: ShardId,
        from: Slot,
        committed: &watch::Receiver<Slot>,
    ) -> Arc<Vec<LogRow>> {
        let mut latest = self.latest.lock().await;
        if let Some((_, rows)) = latest.iter().find(|(first, _)| *first == from) {
            return rows.clone();
        }
        let read = || store.read_log(shard, from, ROWS_MAX);
        let rows = Arc::new(retry_read(read).await);
        metrics::counter!("hearth_log_pages_read_total").increment(1);
        if is_cacheable(&rows, from, *committed.borrow()) {
            latest.push_back((from, rows.clone()));
            if latest.len() > PAGES_MAX {
                latest.pop_front();
            }
        }
        rows
    }
}

fn is_cacheable(rows: &[LogRow], from: Slot, committed: Slot) -> bool {
    let mut next = from;
    for row in rows {
        if row.at.slot > next {
            return false;
        }
        next = row.at.slot.next();
    }
    rows.len() == ROWS_MAX && next <= committed
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use wire::{Epoch, Position};

    use super::*;

    #[test]
    fn only_full_pages_of_committed_rows_without_gaps_are_cached() {
        let row = |slot| LogRow {
            at: Position { epoch: Epoch(1), slot: Slot(slot) },
            frame: Bytes::new(),
        };
        let full: Vec<_> = (5..5 + ROWS_MAX as u64).map(row).collect();
        assert!(is_cacheable(&full, Slot(5), Slot(1_000)));
        assert!(!is_cacheable(&full, Slot(5), Slot(6)), "not committed");
        assert!(!is_cacheable(&full, Slot(4), Slot(1_000)), "the first row is missing");
        assert!(!is_cacheable(&full[..3], Slot(5), Slot(1_000)), "more rows may follow");
        let mut with_gap = full;
        with_gap.remove(7);
        with_gap.push(row(5 + ROWS_MAX as u64));
        assert!(!is_cacheable(&with_gap, Slot(5), Slot(1_000)));
    }
}
