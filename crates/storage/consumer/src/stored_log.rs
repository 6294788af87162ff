//! Reads the committed log of a shard that this node does not serve, using only the store.
//!
//! While it commits, the owner writes [`Mark::Committed`] five times per second. A `StoredLog`
//! polls that mark and exposes each term as a [`CommittedLog`], so a [`LogTail`] works as it does
//! inside the owner. An idle shard costs only single-cell reads, almost all of them in this region.
//! If the store [reports writes of the mark](Store::watch_committed), polling pauses between them.
//!
//! The rows, projections and cursors of a single-region shard are read in the region that serves
//! it, because only that region is guaranteed to have them. While that region is down and not
//! failed over, readers wait.

use std::sync::Arc;
use std::time::Duration;

use conversation::log::LogFrame;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use store::{Mark, Store};
use tasks::Tasks;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use wire::{Durability, Position, ShardId, Slot};

use super::log_tail::{CommittedLog, LogTail, Page, Publisher};
use crate::Projected;
use crate::retry::retry_read;

/// Polling interval for a progress mark that a reader is waiting for.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Polling interval for quorum reads, which are needed because this region's replica may have
/// missed a write.
pub(crate) const QUORUM_POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Polling interval for the lease of a single-region shard, which detects a failover that this
/// region would otherwise miss.
const LEASE_POLL_INTERVAL: Duration = Duration::from_secs(15);
/// Polling interval while the store reports no new mark. It covers a write that was not reported.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Delay before a row that failed to decode is read again.
const CORRUPT_BACKOFF: Duration = Duration::from_secs(10);
/// Maximum number of frames buffered for the reader of a stream. When the buffer is full, reading
/// the log pauses.
const FRAMES_AHEAD_MAX: usize = 16;

/// A committed frame and the log position after it.
#[derive(Clone, Debug)]
pub struct TailedFrame {
    /// The frame. It may be empty, in which case it only advances the cursor.
    pub frame: Arc<LogFrame>,
    /// The position from which to resume after this frame.
    pub cursor: Position,
}

/// Returns a stream of a shard's committed frames in slot order, starting at `from` or at the
/// beginning of the log. The stream survives takeovers and store outages, and ends only when
/// `tasks` stop.
///
/// - After a failover that lost frames, it rewinds to the fork. Changes then arrive with a `ver`
///   that was seen before and a higher epoch, and replace the lost changes.
/// - Trimmed frames are rebuilt from the projections, one conversation at a time. The cursor does
///   not advance during a rebuild.
#[must_use]
pub fn follow(
    store: Arc<dyn Store>,
    shard: ShardId,
    from: Option<Position>,
    tasks: &Tasks,
) -> BoxStream<'static, TailedFrame> {
    let (out, mut followed) = mpsc::channel(FRAMES_AHEAD_MAX);
    // Use a separate task, so that a stream that is not polled cannot keep a store request open.
    tasks.spawn_until_stop("follow", async move {
        let mut cursor = from;
        let terms = async {
            loop {
                let stored = StoredLog::open(&store, shard).await;
                tokio::select! {
                    () = stored.poll() => {}
                    () = send_frames(stored.log(), &mut cursor, &out) => return,
                }
            }
        };
        tokio::select! {
            () = terms => {}
            () = out.closed() => {}
        }
    });
    stream::poll_fn(move |context| followed.poll_recv(context)).boxed()
}

/// Sends frames until the receiver is dropped. Cancel safe: `sent` is always the cursor of the last
/// frame sent.
async fn send_frames(
    log: &CommittedLog,
    sent: &mut Option<Position>,
    out: &mpsc::Sender<TailedFrame>,
) {
    let mut tail = LogTail::at_cursor(log.clone(), *sent);
    let mut committed = log.committed.clone();
    loop {
        let next = tail.cursor().slot;
        if committed.wait_for(|committed| *committed > next).await.is_err() {
            return;
        }
        for followed in read_page(&mut tail).await {
            let cursor = followed.cursor;
            if out.send(followed).await.is_err() {
                return;
            }
            *sent = Some(cursor);
        }
        tokio::task::coop::consume_budget().await;
    }
}

async fn read_page(tail: &mut LogTail) -> Vec<TailedFrame> {
    let followed = |frame, cursor| TailedFrame { frame: Arc::new(frame), cursor };
    let rows = match tail.read_page().await {
        Page::Rows(rows) => rows,
        Page::Rebuilt(frame) => return vec![followed(frame, tail.cursor())],
        Page::RebuiltAll => {
            let Position { epoch, slot } = tail.cursor();
            let slot = Slot(slot.0.saturating_sub(1));
            let empty = LogFrame { epoch, slot, ts_ms: 0, changes: vec![], receipts: vec![] };
            return vec![followed(empty, tail.cursor())];
        }
    };
    let mut page = Vec::with_capacity(rows.len());
    for (at, frame) in rows {
        match frame {
            Ok(frame) => {
                tail.advance_past(at);
                page.push(followed(frame, tail.cursor()));
            }
            Err(error) => {
                let (shard, slot) = (tail.log.shard, at.slot.0);
                tracing::error!(%shard, slot, %error, "failed to decode a log row, retrying");
                sleep(CORRUPT_BACKOFF).await;
                break;
            }
        }
    }
    page
}

/// The last sealed term of a shard. If no term has been sealed yet, it is an empty term with epoch
/// 0.
pub(crate) struct StoredLog {
    log: CommittedLog,
    /// This region's replica of the store.
    local_store: Arc<dyn Store>,
    committed: watch::Sender<Slot>,
    projected: watch::Sender<Slot>,
    /// A reader is waiting for all slots before this one to be projected.
    wanted: watch::Receiver<Slot>,
    _publisher: Publisher,
}

impl StoredLog {
    /// Opens the log, retrying until the store responds.
    pub(crate) async fn open(store: &Arc<dyn Store>, shard: ShardId) -> Self {
        let lease = retry_read(|| store.lease(shard)).await;
        let source = match (shard.durability, lease.acting) {
            (Durability::Region, Some(acting)) => store.at(acting.region),
            (Durability::Region, None) | (Durability::MultiRegion, _) => store.clone(),
        };
        let (epoch, _) = lease.starts.last().unwrap_or_default();
        let (committed, committed_rx) = watch::channel(Slot(0));
        let (tracker, projected, wanted) = Projected::channel(Slot(0));
        let (publisher, mut log) =
            Publisher::start(source, shard, lease.starts, epoch, committed_rx, tracker);
        log.is_stored = true;
        Self {
            log,
            local_store: store.local(),
            committed,
            projected,
            wanted,
            _publisher: publisher,
        }
    }

    pub(crate) fn log(&self) -> &CommittedLog {
        &self.log
    }

    /// Polls the progress marks of the log, and returns when a later term has been sealed. Each
    /// poll runs in its own loop, so that slow responses from an unreachable region do not delay
    /// the others.
    pub(crate) async fn poll(&self) {
        tokio::select! {
            () = self.poll_committed(&self.local_store, POLL_INTERVAL) => {}
            () = self.poll_committed(&self.log.store, QUORUM_POLL_INTERVAL) => {}
            () = self.poll_checkpoint() => {}
            () = self.poll_lease(), if self.log.shard.durability == Durability::Region => {}
        }
    }

    async fn poll_committed(&self, store: &Arc<dyn Store>, interval: Duration) {
        let mut written = store.watch_committed(self.log.shard);
        while self.advance_to_mark(store, Mark::Committed, &self.committed).await {
            sleep(interval).await;
            if let Some(written) = &mut written {
                let known = Position { epoch: self.log.epoch, slot: *self.committed.borrow() };
                // After a crash, nothing is reported until the shard has an owner again.
                let is_ahead = written.wait_for(|at| *at > known || at.epoch < known.epoch);
                let _ = tokio::time::timeout(IDLE_POLL_INTERVAL, is_ahead).await;
            }
        }
    }

    /// Polls the checkpoint while it is behind the committed mark, and more often while a reader is
    /// waiting for it.
    async fn poll_checkpoint(&self) {
        let (mut committed, mut wanted) = (self.committed.subscribe(), self.wanted.clone());
        loop {
            let projected = self.log.projected.slot();
            // `self` owns both senders, so neither wait can fail.
            let _ = committed.wait_for(|committed| *committed > projected).await;
            let is_wanted = wanted.wait_for(|wanted| *wanted > projected);
            let _ = tokio::time::timeout(QUORUM_POLL_INTERVAL, is_wanted).await;
            if !self.advance_to_mark(&self.log.store, Mark::Checkpoint, &self.projected).await {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn poll_lease(&self) {
        let mut written = self.local_store.watch_committed(self.log.shard);
        loop {
            sleep(LEASE_POLL_INTERVAL).await;
            if let Some(written) = &mut written {
                let is_other_term = written.wait_for(|at| at.epoch != self.log.epoch);
                let _ = tokio::time::timeout(IDLE_POLL_INTERVAL, is_other_term).await;
            }
            let lease = self.local_store.lease(self.log.shard).await;
            if lease.is_ok_and(|lease| lease.starts != self.log.starts) {
                return;
            }
        }
    }

    /// Reads a progress mark and advances `slot` to it. Returns `false` if the mark belongs to a
    /// later term.
    async fn advance_to_mark(
        &self,
        store: &Arc<dyn Store>,
        mark: Mark,
        slot: &watch::Sender<Slot>,
    ) -> bool {
        // A failed read is retried by the next poll.
        let Ok(Some(at)) = store.mark(self.log.shard, &mark).await else { return true };
        if at.epoch > self.log.epoch {
            // Avoid a busy loop in case the lease does not show that term yet.
            sleep(POLL_INTERVAL / 4).await;
            return false;
        }
        let bound = self.log.starts.bound(at);
        if *slot.borrow() < bound {
            slot.send_replace(bound);
        }
        true
    }
}
