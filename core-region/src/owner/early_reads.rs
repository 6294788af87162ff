//! Store reads that start before the previous owner's last frames are projected (H2).
//!
//! Such a read completes only after the projection. Its result is then corrected with an
//! [`Overlay`] of those frames or, if that is not possible, the read is repeated. Either way the
//! caller sees what a later read would have returned, usually one round trip sooner.

use std::ops::Range;
use std::sync::Arc;

use conversation::log::{LogFrame, LogRow};
use conversation::projection::Overlay;
use conversation::shard::Starts;
use futures_util::future::{BoxFuture, FutureExt, Shared};
use store::{Store, StoreError};
use tokio::sync::oneshot;
use wire::{ConversationId, ShardId, Slot};

use crate::mutants;

/// Maximum number of frames in an overlay.
const FRAMES_MAX: usize = 512;

/// Committed frames that are projected now, but may not have been when the reads started.
pub(super) struct ProjectedTail {
    pub(super) shard: ShardId,
    pub(super) slots: Range<Slot>,
    pub(super) starts: Starts,
    /// Rows that need not be read from this region's replicas, in slot order.
    pub(super) rows: Vec<LogRow>,
}

/// A group of reads that wait for the same frames. Cheap to clone.
#[derive(Clone)]
pub(super) struct EarlyReads(Shared<BoxFuture<'static, Option<Arc<Overlay>>>>);

impl EarlyReads {
    /// Also returns the sender that completes the reads. If it is dropped, they must be repeated.
    pub(super) fn new(store: &dyn Store) -> (Self, oneshot::Sender<ProjectedTail>) {
        let ((projected, tail), local) = (oneshot::channel::<ProjectedTail>(), store.local());
        let overlay = async move { tail.await.ok()?.overlay(&*local).await.map(Arc::new) };
        (Self(overlay.boxed().shared()), projected)
    }

    /// Runs a read of one conversation and waits for the projection. Returns `None` if the caller
    /// must read again.
    pub(super) async fn run<T>(
        self,
        id: ConversationId,
        read: impl Future<Output = Result<T, StoreError>>,
        correct: impl FnOnce(&Overlay, T) -> T,
    ) -> Option<T> {
        let covering = self.0.map(|overlay| overlay.filter(|it| it.covers(id)).ok_or(()));
        let (read, overlay) = tokio::try_join!(read.map(Ok), covering).ok()?;
        Some(correct(&overlay, read.ok()?))
    }
}

impl ProjectedTail {
    /// Returns `None` if a frame is missing.
    async fn overlay(self, local: &dyn Store) -> Option<Overlay> {
        if mutants::is_active("early-read-uncorrected") {
            return Some(Overlay::new(&[]));
        }
        let Self { shard, slots, starts, mut rows } = self;
        let count = slots.end.0.checked_sub(slots.start.0)?;
        let count = usize::try_from(count).ok().filter(|count| *count <= FRAMES_MAX)?;
        if slots.start < rows.first().map_or(slots.end, |row| row.at.slot) {
            // A slot can also have a void row.
            rows.extend(local.read_log(shard, slots.start, 2 * count).await.ok()?);
        }
        rows.retain(|row| slots.contains(&row.at.slot) && starts.owns(row.at));
        rows.sort_by_key(|row| row.at.slot);
        rows.dedup_by_key(|row| row.at.slot);
        let frames: Vec<_> = rows.iter().flat_map(LogFrame::from_row).collect();
        (frames.len() == count).then(|| Overlay::new(&frames))
    }
}
