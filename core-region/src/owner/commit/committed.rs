//! Passes committed frames to the log's readers and to the projector, and tracks them until they
//! are projected.

use std::collections::VecDeque;
use std::sync::Arc;

use conversation::log::LogFrame;
use tokio::sync::watch;
use wire::Slot;

use crate::owner::watchdog::Counts;
use crate::projector::Projector;
use consumer::log_tail::Publisher;

/// The committed frames of one term.
pub(in crate::owner) struct Committed {
    projector: Projector,
    publisher: Publisher,
    projected: watch::Receiver<Slot>,
    /// The frames that are not projected yet, in slot order.
    unprojected: VecDeque<Arc<LogFrame>>,
    changes_unprojected: usize,
}

impl Committed {
    pub(in crate::owner) fn new(projector: Projector, publisher: Publisher) -> Self {
        let projected = projector.projected().watch();
        let unprojected = VecDeque::new();
        Self { projector, publisher, projected, unprojected, changes_unprojected: 0 }
    }

    /// Publishes the next committed frame and queues it for projection.
    pub(in crate::owner) fn push(&mut self, frame: Arc<LogFrame>) {
        self.changes_unprojected += frame.weight();
        self.unprojected.push_back(frame.clone());
        // Publish before the projector advances the committed mark. See `LogTail::next`.
        self.publisher.publish(&frame);
        self.projector.push(frame);
    }

    /// Returns the number of committed but unprojected changes, as of the last call to
    /// [`Self::take_projected`].
    pub(in crate::owner) fn changes_unprojected(&self) -> usize {
        self.changes_unprojected
    }

    /// Returns the slots before which frames are committed and projected.
    pub(in crate::owner) fn projections(&self) -> Counts {
        let finished = self.projected.borrow().0;
        let started = self.unprojected.back().map_or(finished, |frame| frame.slot.next().0);
        Counts { started, finished }
    }

    /// Resolves when the projection advances. Cancel safe.
    pub(in crate::owner) async fn projected(&mut self) {
        // The channel closes only when the core stops.
        if self.projected.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns the slot before which everything is projected, and the frames projected since the
    /// last call.
    pub(in crate::owner) fn take_projected(&mut self) -> (Slot, Vec<Arc<LogFrame>>) {
        let projected = *self.projected.borrow_and_update();
        let count = self.unprojected.partition_point(|frame| frame.slot < projected);
        let frames: Vec<_> = self.unprojected.drain(..count).collect();
        let changes: usize = frames.iter().map(|frame| frame.weight()).sum();
        self.changes_unprojected -= changes;
        (projected, frames)
    }

    /// Waits until all frames are projected and the checkpoint is written, then signals the end of
    /// the term to the log's readers.
    pub(in crate::owner) async fn finish(self) {
        let Self { projector, publisher, .. } = self;
        projector.finish().await;
        drop(publisher);
    }
}
