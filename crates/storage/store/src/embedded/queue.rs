//! The queue of writes for a replica's commit thread. It has two lanes.
//!
//! The **urgent** lane holds log rows, fences and leases. Callers wait for their sync, so they
//! never queue behind projection rows. The **background** lane holds projections, progress marks
//! and asynchronously replicated writes, in arrival order. A checkpoint guarantees that every
//! projection written before it is durable, so it stays behind those projections in this lane even
//! though it is synced.
//!
//! Each lane is bounded in writes and bytes. A full lane rejects writes with
//! [`ReplicaError::Overloaded`].

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use tokio::sync::oneshot;

use crate::cell::Table;
use crate::quorum::{ReplicaError, Sync, Write};

/// Limits of one lane.
const LANE_BYTES: usize = 64 * 1024 * 1024;
const LANE_WRITES: usize = 16 * 1024;

/// Size at which an urgent batch is closed, in bytes. A batch always holds at least one write.
const URGENT_BATCH_BYTES: usize = 4 * 1024 * 1024;
/// Limits of a background batch. They are small because the batch delays any urgent write that
/// arrives while it is being written.
const BACKGROUND_BATCH_BYTES: usize = 1024 * 1024;
const BACKGROUND_BATCH_CELLS: usize = 256;
/// A long backlog raises the cell limit of a batch to the backlog divided by this number.
const BACKLOG_PARTS: usize = 4;

/// A queued write and its completion handle.
pub(super) struct Pending {
    pub(super) write: Arc<Write>,
    /// Dropped without a result if the replica stops.
    pub(super) done: Completion,
}

/// The way in which the completion of a write is signalled.
pub(super) enum Completion {
    /// Sends the result to a waiting future.
    Notify(oneshot::Sender<Result<(), ReplicaError>>),
    /// Drops a guard when the write finishes, whether or not it succeeded.
    Drop(Box<dyn std::any::Any + Send>),
}

/// The two-lane write queue of a replica.
#[derive(Default)]
pub(super) struct Queue {
    lanes: Mutex<Lanes>,
    wakeup: Condvar,
}

#[derive(Default)]
struct Lanes {
    urgent: Lane,
    background: Lane,
    shutdown: Option<Shutdown>,
    /// True while the commit thread waits on the condition variable.
    is_waiting: bool,
}

/// The shutdown mode of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shutdown {
    /// Queued writes are written first.
    Closed,
    /// Queued writes are discarded.
    Aborted,
}

#[derive(Default)]
struct Lane {
    waiting: VecDeque<Pending>,
    bytes: usize,
    cells: usize,
}

impl Queue {
    /// Queues a write for the commit thread.
    pub(super) fn push(&self, pending: Pending) -> Result<(), ReplicaError> {
        let mut lanes = self.lock();
        if lanes.shutdown.is_some() {
            return Err(ReplicaError::Unreachable);
        }
        let lane =
            if is_urgent(&pending.write) { &mut lanes.urgent } else { &mut lanes.background };
        if lane.bytes > LANE_BYTES || lane.waiting.len() >= LANE_WRITES {
            telemetry::queue::dropped("store_writes");
            return Err(ReplicaError::Overloaded);
        }
        lane.bytes += bytes(&pending.write);
        lane.cells += pending.write.cells.len();
        lane.waiting.push_back(pending);
        self.wake(lanes);
        Ok(())
    }

    /// Returns the number of writes in the longer lane, and the limit.
    pub(super) fn usage(&self) -> (usize, usize) {
        let lanes = self.lock();
        (lanes.urgent.waiting.len().max(lanes.background.waiting.len()), LANE_WRITES)
    }

    /// Returns the size of the writes in both lanes.
    pub(super) fn queued_bytes(&self) -> usize {
        let lanes = self.lock();
        lanes.urgent.bytes + lanes.background.bytes
    }

    /// Stops accepting writes. [`Shutdown::Aborted`] overrides an earlier [`Shutdown::Closed`], but
    /// not the reverse.
    pub(super) fn shut_down(&self, mode: Shutdown) {
        let mut lanes = self.lock();
        if lanes.shutdown != Some(Shutdown::Aborted) {
            lanes.shutdown = Some(mode);
        }
        let discarded: Option<(Lane, Lane)> = (mode == Shutdown::Aborted)
            .then(|| (std::mem::take(&mut lanes.urgent), std::mem::take(&mut lanes.background)));
        self.wake(lanes);
        drop(discarded);
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.lock().shutdown == Some(Shutdown::Aborted)
    }

    /// Blocks until a write is queued. Returns false if the queue is empty and has been shut down.
    pub(super) fn wait(&self) -> bool {
        let mut lanes = self.lock();
        loop {
            if !lanes.urgent.waiting.is_empty() || !lanes.background.waiting.is_empty() {
                return true;
            }
            if lanes.shutdown.is_some() {
                return false;
            }
            lanes.is_waiting = true;
            lanes = self.wakeup.wait(lanes).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Moves urgent writes into a batch whose current size is `batch_bytes`. Returns whether the
    /// batch has capacity for more.
    pub(super) fn take_urgent(&self, batch: &mut Vec<Pending>, batch_bytes: &mut usize) -> bool {
        let lane = &mut self.lock().urgent;
        while *batch_bytes < URGENT_BATCH_BYTES {
            let Some((pending, bytes)) = lane.pop() else { return true };
            *batch_bytes += bytes;
            batch.push(pending);
        }
        false
    }

    /// Blocks until an urgent write is queued or the deadline passes. Returns false if none
    /// arrived.
    pub(super) fn wait_urgent(&self, deadline: Instant) -> bool {
        let mut lanes = self.lock();
        loop {
            if !lanes.urgent.waiting.is_empty() {
                return true;
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() || lanes.shutdown.is_some() {
                return false;
            }
            lanes.is_waiting = true;
            lanes = self
                .wakeup
                .wait_timeout(lanes, remaining)
                .unwrap_or_else(PoisonError::into_inner)
                .0;
        }
    }

    /// Moves the next background writes into a batch. A write that requires a sync ends the batch,
    /// and its sync covers all earlier writes.
    pub(super) fn take_background(&self, batch: &mut Vec<Pending>) {
        let lane = &mut self.lock().background;
        let cells_max = BACKGROUND_BATCH_CELLS.max(lane.cells / BACKLOG_PARTS);
        let (mut cells, mut batch_bytes) = (0, 0);
        while cells < cells_max && batch_bytes < BACKGROUND_BATCH_BYTES {
            let Some((pending, bytes)) = lane.pop() else { return };
            cells += pending.write.cells.len();
            batch_bytes += bytes;
            let is_synced = pending.write.sync != Sync::Memory;
            batch.push(pending);
            if is_synced {
                return;
            }
        }
    }

    fn wake(&self, mut lanes: MutexGuard<'_, Lanes>) {
        let is_waiting = std::mem::take(&mut lanes.is_waiting);
        drop(lanes);
        if is_waiting {
            self.wakeup.notify_one();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Lanes> {
        self.lanes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Lane {
    fn pop(&mut self) -> Option<(Pending, usize)> {
        let pending = self.waiting.pop_front()?;
        let bytes = bytes(&pending.write);
        self.bytes -= bytes;
        self.cells -= pending.write.cells.len();
        Some((pending, bytes))
    }
}

pub(super) fn bytes(write: &Write) -> usize {
    write.cells.iter().map(|cell| cell.key.len() + cell.value.len()).sum()
}

/// Returns whether a write belongs in the urgent lane. Progress marks never do, because they must
/// be synced after the projections that they cover.
fn is_urgent(write: &Write) -> bool {
    write.sync != Sync::Memory
        && write
            .cells
            .iter()
            .all(|cell| matches!(cell.table, Table::Log | Table::Lease | Table::Fence))
}

#[cfg(test)]
mod tests {
    use wire::{Durability, Epoch, Position, Slot, ZoneId};

    use super::*;
    use crate::cell::Cell;

    fn pending(table: Table, sync: Sync, n: u8) -> Pending {
        let stamp = Position { epoch: Epoch(1), slot: Slot(u64::from(n)) };
        let cells = vec![Cell::new(table, vec![0, 1, n], stamp, &[])];
        let write = Arc::new(Write { zone: ZoneId(1), cells, sync });
        Pending { write, done: Completion::Drop(Box::new(())) }
    }

    fn numbers(batch: &[Pending]) -> Vec<u8> {
        batch.iter().map(|pending| pending.write.cells[0].key[2]).collect()
    }

    const DISK: Sync = Sync::Disk(Durability::Region);

    #[test]
    fn a_log_row_overtakes_projections_and_a_checkpoint_does_not() {
        let queue = Queue::default();
        for pending in [
            pending(Table::Projection, Sync::Memory, 1),
            pending(Table::Mark, DISK, 2),
            pending(Table::Projection, Sync::Memory, 3),
            pending(Table::Log, DISK, 4),
            pending(Table::Log, Sync::Memory, 5),
        ] {
            queue.push(pending).unwrap();
        }
        let (mut urgent, mut bytes) = (Vec::new(), 0);
        assert!(queue.take_urgent(&mut urgent, &mut bytes));
        assert_eq!(numbers(&urgent), [4]);
        let mut background = Vec::new();
        queue.take_background(&mut background);
        assert_eq!(numbers(&background), [1, 2], "the sync ends the batch");
        background.clear();
        queue.take_background(&mut background);
        assert_eq!(
            numbers(&background),
            [3, 5],
            "an asynchronously replicated log row is not urgent"
        );
    }

    #[test]
    fn a_full_lane_rejects_writes_without_affecting_the_other() {
        let queue = Queue::default();
        for _ in 0..LANE_WRITES {
            queue.push(pending(Table::Projection, Sync::Memory, 1)).unwrap();
        }
        let result = queue.push(pending(Table::Projection, Sync::Memory, 1));
        assert_eq!(result, Err(ReplicaError::Overloaded));
        queue.push(pending(Table::Log, DISK, 1)).unwrap();
    }

    #[test]
    fn a_closed_queue_drains_its_writes_and_a_dead_queue_discards_them() {
        let queue = Queue::default();
        queue.push(pending(Table::Log, DISK, 1)).unwrap();
        queue.shut_down(Shutdown::Closed);
        assert_eq!(queue.push(pending(Table::Log, DISK, 2)), Err(ReplicaError::Unreachable));
        assert!(queue.wait() && !queue.is_aborted());
        queue.shut_down(Shutdown::Aborted);
        assert!(!queue.wait() && queue.is_aborted());
        queue.shut_down(Shutdown::Closed);
        assert!(queue.is_aborted());
    }
}
