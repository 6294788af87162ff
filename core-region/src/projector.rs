//! Writes committed frames to the projections in the background.
//!
//! Frames are projected in batches, so a row that every message rewrites (a head, a last message, a
//! read cursor) is written once per batch. A batch starts as soon as one of these conditions holds:
//! - [`GATHER_INTERVAL`] has passed since the previous batch started, so the first frame after an
//!   idle period is projected immediately.
//! - The queued changes or bytes fill a batch.
//! - A reader is waiting for one of the frames ([`Projected::reach`]), so reads through the owner
//!   never lag.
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
use conversation::log::LogFrame;
use conversation::projection::{self, StampedRow};
use futures_util::stream::{FuturesOrdered, StreamExt};
use store::Store;
use tasks::Tasks;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use wire::{Durability, Epoch, RegionId, ShardId, Slot};

use self::gathered::FrameBatch;
use self::marks::Marks;
use crate::limits::Limits;

/// Delay before a failed write of a projection or a mark is retried.
const RETRY: Duration = Duration::from_millis(50);
/// Time between the starts of two batches, unless a batch is needed sooner. It is a fraction of the
/// checkpoint interval.
const GATHER_INTERVAL: Duration = Duration::from_millis(100);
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
        (shard, region): (ShardId, RegionId),
        epoch: Epoch,
        start: Slot,
        limits: &Arc<Limits>,
    ) -> Self {
        // Large enough for all frames that the term leaves unprojected, because each frame counts
        // as at least one change.
        let (frames, frames_in) =
            mpsc::channel(limits.changes_unprojected + limits.frames_in_flight + 1);
        let (committed, committed_in) = watch::channel(start);
        let (projected, projected_out, wanted_in) = Projected::channel(start);
        let (finish, finish_in) = oneshot::channel();
        let here = (shard.durability == Durability::Region).then_some(region);
        let marks =
            Marks { store: store.clone(), shard, here, epoch, checkpoint: None, committed: None };
        let task = Task {
            store,
            shard,
            at_once: limits.projections_at_once,
            gathered: FrameBatch::new(limits.changes_unprojected),
            projected: projected_out,
            wanted: wanted_in,
        };
        let every = (limits.checkpoint_every, limits.committed_every);
        tasks.spawn("projector", task.run(frames_in));
        tasks.spawn("marks", marks.run(committed_in, projected.clone(), finish_in, every));
        Self { frames, committed, projected, finish: Some(finish) }
    }

    /// Queues a committed frame. Frames must arrive in slot order. Never waits, because the term
    /// limits the number of unprojected changes.
    pub(crate) fn take(&self, frame: Arc<LogFrame>) {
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

    /// Waits until all queued frames are projected and both marks are written.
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
    at_once: usize,
    gathered: FrameBatch,
    projected: watch::Sender<Slot>,
    /// A reader is waiting for all slots before this one.
    wanted: watch::Receiver<Slot>,
}

impl Task {
    async fn run(mut self, mut frames: mpsc::Receiver<Arc<LogFrame>>) {
        let mut under_way: FuturesOrdered<Pin<Box<dyn Future<Output = Slot> + Send>>> =
            FuturesOrdered::new();
        let mut taken = Vec::with_capacity(FRAMES_PER_ITERATION);
        let mut next_at = Instant::now();
        let mut open = true;
        while open || !under_way.is_empty() || !self.gathered.is_empty() {
            let may_begin = !self.gathered.is_empty() && under_way.len() < self.at_once;
            if may_begin && (!open || self.is_urgent() || Instant::now() >= next_at) {
                next_at = Instant::now() + GATHER_INTERVAL;
                let frames = self.gathered.take();
                under_way.push_back(Box::pin(project(self.store.clone(), self.shard, frames)));
                continue;
            }
            tokio::select! {
                biased;
                Some(slot) = under_way.next() => { self.projected.send_replace(slot.next()); }
                count = frames.recv_many(&mut taken, FRAMES_PER_ITERATION),
                    if open && !self.gathered.is_full() =>
                {
                    open = count > 0;
                    taken.drain(..).for_each(|frame| self.gathered.add(frame));
                }
                Ok(()) = self.wanted.changed(), if may_begin => {}
                () = tokio::time::sleep_until(next_at), if may_begin => {}
            }
        }
    }

    fn is_urgent(&self) -> bool {
        let wanted = *self.wanted.borrow();
        self.gathered.is_full() || self.gathered.first().is_some_and(|first| first < wanted)
    }
}

/// Projects the frames, retrying until it succeeds, and returns the last slot.
async fn project(store: Arc<dyn Store>, shard: ShardId, frames: Vec<Arc<LogFrame>>) -> Slot {
    project_frames(&store, shard, &frames).await;
    frames.last().map(|frame| frame.slot).expect("a batch is never empty")
}

/// Converts frames to rows. The fail points are for the simulator's mutation tests and have no
/// effect in other builds: one stamps receipts like other rows, and the other gives edits a later
/// stamp than they should have.
fn rows<F: Borrow<LogFrame>>(frames: &[F]) -> Vec<StampedRow> {
    fail::fail_point!("cursor-moves-back", |_| {
        let last = frames.last().map(|frame| frame.borrow().at()).unwrap_or_default();
        let mut rows = projection::project_all(frames);
        for row in &mut rows {
            if row.read::<projection::ReadReceiptRow>().is_some() {
                row.stamp = last;
            }
        }
        rows
    });
    fail::fail_point!("edit-overtakes-delete", |_| {
        let mut rows = projection::project_all(frames);
        for row in &mut rows {
            let read = row.read::<projection::MessageRow>();
            let message = read.as_ref().and_then(|change| change.event.message());
            if message.is_some_and(|message| message.revision.is_some() && !message.is_deleted()) {
                row.stamp.slot.0 += 100;
            }
        }
        rows
    });
    projection::project_all(frames)
}

/// Writes all rows of the frames, retrying until it succeeds. A projection may be repeated but must
/// never be skipped.
pub(crate) async fn project_frames<F: Borrow<LogFrame>>(
    store: &Arc<dyn Store>,
    shard: ShardId,
    frames: &[F],
) {
    while let Err(error) = store.project(shard, rows(frames)).await {
        let first = frames.first().map(|frame| frame.borrow().slot.0);
        tracing::debug!(%error, first, "projection failed, retrying");
        tokio::time::sleep(RETRY).await;
    }
}
