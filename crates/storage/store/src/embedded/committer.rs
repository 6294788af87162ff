//! Group commit: one thread per replica makes all queued writes durable with a single sync, then
//! wakes their waiters.
//!
//! fjall's own commit holds the journal lock during the sync, so concurrent writers would queue up
//! for one sync each.
//!
//! The thread alternates between the two lanes of its [`Queue`]. It first writes and syncs all
//! urgent writes, so that an acknowledgement only waits for log rows. It then passes one batch of
//! projections, progress marks and replicated writes to the operating system without syncing. The
//! next sync covers that batch.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use wire::{Durability, RegionId, ZoneId};

use super::commit::Commit;
use super::engine::Engine;
use super::highwater::{HighWaterFile, HighWaterMark};
use super::linger::Linger;
use super::queue::{Completion, Pending, Queue, Shutdown};
use super::spare_keys;
use super::synced_rows::SyncedRows;
use super::target::{MarkEdit, Target};
use crate::cell::{self, Table};
use crate::quorum::{ReplicaError, Sync, Write};

/// Handle for submitting writes to a replica's commit thread. Dropping it closes the queue.
pub(super) struct Committer {
    shared: Arc<Shared>,
    /// The commit thread locks this for each commit.
    pub(super) target: Arc<Mutex<Target>>,
}

struct Shared {
    region: RegionId,
    queue: Queue,
    /// Whether to record a clean shutdown on close, meaning that the replica has missed no writes.
    clean: AtomicBool,
    has_failed: AtomicBool,
    failure: Mutex<Option<String>>,
    /// The last content of the high-water file. Set when the thread exits.
    final_mark: Mutex<Option<HighWaterMark>>,
}

impl Committer {
    /// Starts the commit thread. The thread exits and releases the engine after
    /// [`Committer::abort`] or when the handle is dropped.
    pub(super) fn start(
        region: RegionId,
        dir: PathBuf,
        engine: Arc<Engine>,
        highwater: HighWaterFile,
        last: Commit,
        linger: Duration,
    ) -> std::io::Result<(Self, std::thread::JoinHandle<()>)> {
        let shared = Arc::new(Shared {
            region,
            queue: Queue::default(),
            clean: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
            failure: Mutex::new(None),
            final_mark: Mutex::new(None),
        });
        telemetry::queue::track("store_writes", &shared, |shared| shared.queue.usage());
        let target = Arc::new(Mutex::new(Target { engine, recording: None, edits: Vec::new() }));
        let thread = Thread {
            dir,
            target: Arc::clone(&target),
            highwater,
            number: last.number,
            linger: Linger::new(linger),
            synced_rows: SyncedRows::default(),
            shared: Arc::clone(&shared),
        };
        let name = format!("commit-r{}", region.0);
        let handle = std::thread::Builder::new().name(name).spawn(move || thread.run())?;
        Ok((Self { shared, target }, handle))
    }

    /// Submits a write. `done` receives the result, or is dropped if the replica stops first.
    pub(super) fn submit(&self, write: Arc<Write>, done: Completion) -> Result<(), ReplicaError> {
        self.shared.queue.push(Pending { write, done })
    }

    pub(super) fn queued_bytes(&self) -> u64 {
        self.shared.queue.queued_bytes() as u64
    }

    /// Stops the thread immediately, even in the middle of a write, and discards the queued writes.
    pub(super) fn abort(&self) {
        self.shared.queue.shut_down(Shutdown::Aborted);
    }

    /// Stops the thread after it has written all submitted writes.
    pub(super) fn close(self, clean: bool) {
        self.shared.clean.store(clean, Ordering::Release);
    }

    /// Returns whether the replica stopped because of a write error.
    pub(super) fn has_failed(&self) -> bool {
        self.shared.has_failed.load(Ordering::Acquire)
    }

    /// Returns a handle for reading the final high-water mark after the thread has exited.
    pub(super) fn final_mark(&self) -> FinalMark {
        FinalMark(Arc::clone(&self.shared))
    }

    /// Returns the error that stopped the replica, if any.
    pub(super) fn failure(&self) -> Option<String> {
        self.shared.failure.lock().clone()
    }
}

/// See [`Committer::final_mark`].
pub(super) struct FinalMark(Arc<Shared>);

impl FinalMark {
    /// Returns the final high-water mark, or `None` while the thread is running.
    pub(super) fn mark(&self) -> Option<HighWaterMark> {
        self.0.final_mark.lock().clone()
    }
}

impl Drop for Committer {
    fn drop(&mut self) {
        self.shared.queue.shut_down(Shutdown::Closed);
    }
}

struct Thread {
    /// The region's directory.
    dir: PathBuf,
    target: Arc<Mutex<Target>>,
    highwater: HighWaterFile,
    /// Number of the last commit.
    number: u64,
    linger: Linger,
    synced_rows: SyncedRows,
    shared: Arc<Shared>,
}

impl Drop for Thread {
    /// Publishes the final high-water mark and releases all waiters, however the thread exits.
    fn drop(&mut self) {
        let final_mark = self.highwater.mark().clone();
        *self.shared.final_mark.lock() = Some(final_mark);
        self.shared.queue.shut_down(Shutdown::Aborted);
    }
}

impl Thread {
    fn run(mut self) {
        let mut batch = Vec::new();
        while self.shared.queue.wait() {
            if let Err(what) = self.run_once(&mut batch) {
                tracing::error!(
                    region = self.shared.region.0,
                    what,
                    "replica failed to write, rejecting writes until it recovers"
                );
                *self.shared.failure.lock() = Some(what);
                self.shared.has_failed.store(true, Ordering::Release);
                return;
            }
        }
        if self.shared.queue.is_aborted() {
            return;
        }
        // Another replica may be rebuilt from a clean one, so its unsynced commits count too.
        if self.shared.clean.load(Ordering::Acquire) && self.target.lock().engine.sync().is_ok() {
            let _ = self.highwater.rewrite(|mark| (mark.clean, mark.synced) = (true, self.number));
        }
        // A failure is harmless: a stale high-water file proves less, but is never wrong.
        let _ = self.highwater.rewrite(|_| {});
    }

    /// Commits the urgent writes, then one batch of background writes.
    fn run_once(&mut self, batch: &mut Vec<Pending>) -> Result<(), String> {
        self.collect_urgent(batch);
        self.complete(batch.extract_if(.., |pending| self.synced_rows.contains(&pending.write)));
        if !batch.is_empty() {
            let (started, waiters) = (Instant::now(), batch.len());
            self.commit(batch)?;
            self.linger.record(started.elapsed(), waiters);
        }
        self.shared.queue.take_background(batch);
        if batch.is_empty() { Ok(()) } else { self.commit(batch) }
    }

    fn collect_urgent(&self, batch: &mut Vec<Pending>) {
        let queue = &self.shared.queue;
        let (started, mut bytes) = (Instant::now(), 0);
        while queue.take_urgent(batch, &mut bytes)
            && !batch.is_empty()
            && self
                .linger
                .deadline(started, batch.len())
                .is_some_and(|deadline| queue.wait_urgent(deadline))
        {}
    }

    /// Writes a batch, syncs it if any of its writes requires that, and notifies the waiters.
    fn commit(&mut self, batch: &mut Vec<Pending>) -> Result<(), String> {
        let synced_keys: BTreeSet<(ZoneId, Durability)> =
            batch.iter().filter_map(|pending| self.sync_key(&pending.write)).collect();
        let mut target = self.target.lock();
        let edits = std::mem::take(&mut target.edits);
        let to_disk = !synced_keys.is_empty() || !edits.is_empty();
        let commit =
            Commit { number: self.number + 1, synced_before: self.highwater.mark().synced };
        if self.shared.queue.is_aborted() {
            batch.clear();
            return Ok(());
        }
        if let Some(error) = broken_disk(self.shared.region) {
            return Err(error);
        }
        target.write(batch, commit, to_disk).map_err(error_text)?;
        for cell in batch.iter().flat_map(|pending| &pending.write.cells) {
            spare_keys::save(&self.dir, &target.engine, cell).map_err(|error| error.to_string())?;
        }
        drop(target);
        self.number = commit.number;
        if to_disk {
            self.record(batch, synced_keys, edits).map_err(|error| error.to_string())?;
        }
        batch.iter().for_each(|pending| self.synced_rows.record(&pending.write));
        self.complete(batch.drain(..));
        Ok(())
    }

    fn complete(&self, writes: impl Iterator<Item = Pending>) {
        let dead = self.shared.queue.is_aborted();
        for pending in writes {
            match pending.done {
                Completion::Notify(waiter) if !dead => _ = waiter.send(Ok(())),
                Completion::Notify(_) => {}
                Completion::Drop(guard) => drop(guard),
            }
        }
    }

    /// Records a synced commit in the high-water file.
    fn record(
        &mut self,
        batch: &[Pending],
        keys: BTreeSet<(ZoneId, Durability)>,
        edits: Vec<MarkEdit>,
    ) -> std::io::Result<()> {
        for Pending { write, .. } in batch {
            let fences = write.cells.iter().filter(|cell| cell.table == Table::Fence);
            for (stamp, _) in fences.flat_map(|fence| cell::peek(&fence.key, &fence.value)) {
                self.highwater.raise_epoch(write.zone, stamp.epoch)?;
            }
        }
        self.highwater.raise(self.number, keys.into_iter())?;
        edits.into_iter().try_for_each(|edit| self.highwater.rewrite(edit))
    }

    /// Returns the data that depends on a write, or `None` if the write needs no sync.
    fn sync_key(&self, write: &Write) -> Option<(ZoneId, Durability)> {
        let Sync::Disk(class) = write.sync else { return None };
        // Every region writes the fences and marks of its single-region shards, even if they are
        // unused. Until it has appended a frame, no record depends on it alone.
        let has_frames = self.highwater.mark().last.contains_key(&(write.zone, class))
            || write.cells.iter().any(|cell| cell.table == Table::Log);
        Some((write.zone, if has_frames { class } else { Durability::MultiRegion }))
    }
}

/// Fail point with which tests simulate a broken disk in one region. It has no effect outside
/// tests.
fn broken_disk(_region: RegionId) -> Option<String> {
    fail::fail_point!("broken-disk", |region: Option<String>| {
        (region? == _region.0.to_string()).then(|| "Input/output error".to_owned())
    });
    None
}

fn error_text(error: ReplicaError) -> String {
    match error {
        ReplicaError::Damaged(detail) => detail,
        ReplicaError::Unreachable | ReplicaError::Overloaded => format!("{error:?}"),
    }
}
