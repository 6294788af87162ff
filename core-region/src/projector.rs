//! Writes committed frames to the projections in the background.
//!
//! Frames are projected in batches, so a row that every message rewrites (a head, a last message, a
//! read cursor) is written once per batch. A batch starts as soon as one of these conditions holds:
//! - [`BATCH_INTERVAL`] has passed since the previous batch started, so the first frame after an
//!   idle period is projected immediately.
//! - The queued changes or bytes fill a batch.
//! - A reader is waiting for one of the frames ([`Projected::wait_for`]), so reads through the
//!   owner never lag.
//! - The term is draining.
//!
//! Reads that bypass the owner lag by about the interval, for example the heads of other shards in
//! an inbox. The checkpoint stays before the queued frames, so the next owner projects them from
//! the log. Batches run concurrently: each row has a stamp that orders it, so the write order does
//! not matter. Frames are reported as projected in slot order only.

mod gathered;
mod marks;

use std::borrow::Borrow;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use consumer::Projected;
use consumer::log_tail::mark_interval;
use conversation::log::LogFrame;
use conversation::projection::{self, IndexCache, StampedRow};
use futures_util::stream::{FuturesOrdered, StreamExt};
use store::Store;
use tasks::Tasks;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use wire::{Durability, Position, RegionId, ShardId, Slot};

use self::gathered::FrameBatch;
use self::marks::Marks;
use crate::limits::Limits;
use crate::mutants;

/// Delay before a failed write of a projection or a progress mark is retried.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Time between the starts of two batches, unless a batch is needed sooner. It is a fraction of the
/// checkpoint interval.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of frames received from the queue per iteration.
const FRAMES_PER_ITERATION: usize = 64;

/// The term's handle to the projector. Dropping it stops the projector.
pub(crate) struct Projector {
    frames: mpsc::Sender<Arc<LogFrame>>,
    committed: watch::Sender<Slot>,
    projected: Projected,
    finish: Option<oneshot::Sender<oneshot::Sender<()>>>,
}

impl Projector {
    /// Starts the projector for a term that begins at `start`. All earlier slots must be projected.
    pub(crate) fn start(
        tasks: &Tasks,
        store: Arc<dyn Store>,
        shard: ShardId,
        region: RegionId,
        Position { epoch, slot: start }: Position,
        marks_origin: Instant,
        limits: &Arc<Limits>,
    ) -> Self {
        // Large enough for all frames that the term leaves unprojected, because each frame counts
        // as at least one change.
        let (frames, frames_rx) =
            mpsc::channel(limits.changes_unprojected + limits.frames_in_flight + 1);
        let (committed, committed_rx) = watch::channel(start);
        let (projected, projected_tx, wanted_rx) = Projected::channel(start);
        let (finish, finish_rx) = oneshot::channel();
        let local_region = (shard.durability == Durability::Region).then_some(region);
        let marks = Marks {
            store: store.clone(),
            shard,
            local_region,
            epoch,
            checkpoint: None,
            committed: None,
        };
        let task = Task {
            store,
            shard,
            concurrency: limits.concurrent_projections,
            batch: FrameBatch::new(limits.changes_unprojected),
            projected: projected_tx,
            wanted: wanted_rx,
        };
        let intervals = [limits.checkpoint_every, limits.committed_every]
            .map(|period| mark_interval(marks_origin, period));
        tasks.spawn("projector", task.run(frames_rx));
        tasks.spawn("marks", marks.run(committed_rx, projected.clone(), finish_rx, intervals));
        Self { frames, committed, projected, finish: Some(finish) }
    }

    /// Queues a committed frame. Frames must arrive in slot order. Never waits, because the term
    /// limits the number of unprojected changes.
    pub(crate) fn push(&self, frame: Arc<LogFrame>) {
        self.committed.send_replace(frame.slot.next());
        // The task is gone only when the core is being killed. If the queue were full, a committed
        // frame would never be projected, so the term must panic and let the next owner project it.
        assert!(
            !matches!(self.frames.try_send(frame), Err(TrySendError::Full(_))),
            "the term limits the number of unprojected frames"
        );
    }

    /// Returns the tracker of the slot before which everything is projected.
    pub(crate) fn projected(&self) -> Projected {
        self.projected.clone()
    }

    /// Returns a receiver for the slot before which everything is acknowledged.
    pub(crate) fn committed(&self) -> watch::Receiver<Slot> {
        self.committed.subscribe()
    }

    /// Waits until all queued frames are projected and both progress marks are written.
    pub(crate) async fn finish(mut self) {
        let (done, wait) = oneshot::channel();
        if self.finish.take().is_some_and(|finish| finish.send(done).is_ok()) {
            let _ = wait.await;
        }
    }
}

struct Task {
    store: Arc<dyn Store>,
    shard: ShardId,
    /// Maximum number of concurrent batches.
    concurrency: usize,
    batch: FrameBatch,
    projected: watch::Sender<Slot>,
    /// A reader is waiting for all slots before this one.
    wanted: watch::Receiver<Slot>,
}

impl Task {
    async fn run(mut self, mut frames: mpsc::Receiver<Arc<LogFrame>>) {
        let mut in_flight: FuturesOrdered<Pin<Box<dyn Future<Output = Slot> + Send>>> =
            FuturesOrdered::new();
        let mut received = Vec::with_capacity(FRAMES_PER_ITERATION);
        let mut next_at = Instant::now();
        let mut open = true;
        let mut indexed = IndexCache::default();
        while open || !in_flight.is_empty() || !self.batch.is_empty() {
            let may_begin = !self.batch.is_empty() && in_flight.len() < self.concurrency;
            if may_begin && (!open || self.is_urgent() || Instant::now() >= next_at) {
                next_at = Instant::now() + BATCH_INTERVAL;
                let frames = self.batch.take();
                let index = indexed.new_rows(&frames);
                in_flight.push_back(Box::pin(project(
                    self.store.clone(),
                    self.shard,
                    frames,
                    index,
                )));
                continue;
            }
            tokio::select! {
                biased;
                Some(slot) = in_flight.next() => { self.projected.send_replace(slot.next()); }
                count = frames.recv_many(&mut received, FRAMES_PER_ITERATION),
                    if open && !self.batch.is_full() =>
                {
                    open = count > 0;
                    received.drain(..).for_each(|frame| self.batch.add(frame));
                }
                Ok(()) = self.wanted.changed(), if may_begin => {}
                () = tokio::time::sleep_until(next_at), if may_begin => {}
            }
        }
    }

    fn is_urgent(&self) -> bool {
        let wanted = *self.wanted.borrow();
        self.batch.is_full() || self.batch.first().is_some_and(|first| first < wanted)
    }
}

/// Projects the frames, retrying until it succeeds, and returns the last slot.
async fn project(
    store: Arc<dyn Store>,
    shard: ShardId,
    frames: Vec<Arc<LogFrame>>,
    index: Vec<StampedRow>,
) -> Slot {
    write_rows(&store, shard, &frames, Some(index)).await;
    frames.last().map(|frame| frame.slot).expect("a batch is never empty")
}

fn rows<F: Borrow<LogFrame>>(frames: &[F], index: Option<Vec<StampedRow>>) -> Vec<StampedRow> {
    let mut rows = match index {
        Some(index) => projection::project_with_index(frames, index),
        None => projection::project_all(frames),
    };
    mutants::corrupt_stamps(&mut rows, frames);
    rows
}

/// Writes all rows of the frames, retrying until it succeeds. A projection may be repeated but must
/// never be skipped, unless a purge has found the frame projected already. Repeating that frame,
/// as a replaced owner might, could bring removed rows back.
pub(crate) async fn project_frames<F: Borrow<LogFrame>>(
    store: &Arc<dyn Store>,
    shard: ShardId,
    frames: &[F],
) {
    write_rows(store, shard, frames, None).await;
}

/// Implements [`project_frames`]. If `index` is set, it replaces the frames' index rows.
async fn write_rows<F: Borrow<LogFrame>>(
    store: &Arc<dyn Store>,
    shard: ShardId,
    frames: &[F],
    index: Option<Vec<StampedRow>>,
) {
    let unpurged_rows = || {
        let purged = store.purged_before(shard);
        let all = frames.iter().map(Borrow::<LogFrame>::borrow);
        let unpurged: Vec<_> = all.filter(|frame| frame.at() >= purged).collect();
        rows(&unpurged, index.clone().filter(|_| unpurged.len() == frames.len()))
    };
    while let Err(error) = store.project(shard, unpurged_rows()).await {
        let first = frames.first().map(|frame| frame.borrow().slot.0);
        tracing::debug!(%error, first, "projection failed, retrying");
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use store::conformance::{REGIONS, zones};
    use store::simulated::{FaultProfile, Simulated, SimulatedOptions};
    use store::{Purge, SettledLog};
    use wire::receipt::Receipt;
    use wire::{ConversationId, ConversationKind, Epoch, UserId, ZoneId};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_replaced_owner_cannot_restore_a_row_whose_removal_was_purged() {
        let (regions, fault_profile) = (REGIONS.to_vec(), FaultProfile::calm());
        let options =
            SimulatedOptions { seed: 1, regions, zones: zones(), fault_profile, sync_all: false };
        let (simulated, home) = (Simulated::new(options), RegionId(1));
        let shard = ShardId { zone: ZoneId(1), home, durability: Durability::MultiRegion, n: 0 };
        let conversation = ConversationId { kind: ConversationKind::Group, shard, unique: [1; 16] };
        let frame = |epoch, slot| {
            let (user, device) = (UserId::new("annabel").unwrap(), None);
            let receipts = vec![Receipt {
                conversation,
                user,
                read: true,
                device,
                seq: 1,
                private: false,
                away: false,
                epoch: Epoch(1),
            }];
            LogFrame { epoch: Epoch(epoch), slot: Slot(slot), ts_ms: 0, changes: vec![], receipts }
        };
        let store = simulated.store(home);
        let is_stored = || REGIONS.iter().any(|&it| simulated.contains_bytes(it, b"annabel"));
        project_frames(&store, shard, &[frame(1, 0)]).await;
        let remove = |row: StampedRow| StampedRow::removal(row.id, row.stamp);
        store
            .project(shard, rows(&[frame(1, 0)], None).into_iter().map(remove).collect())
            .await
            .unwrap();
        assert!(is_stored());
        let log = SettledLog { shard, starts: Default::default(), end: frame(2, 5).at() };
        store.purge(&Purge::new(shard.zone, vec![log], true, 0)).await.unwrap();
        project_frames(&store, shard, &[frame(1, 0), frame(1, 9), frame(2, 4)]).await;
        assert!(!is_stored());
        project_frames(&store, shard, &[frame(2, 5)]).await;
        assert!(is_stored(), "later frames are projected");
    }
}
