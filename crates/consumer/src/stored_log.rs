//! The committed log of a shard that this node does not serve, read from the store alone.
//!
//! The owner writes [`Mark::Committed`] five times a second while it commits. A [`StoredLog`] polls
//! that mark and shows each term as a [`CommittedLog`], so a [`LogTail`] follows it as it does
//! inside the owner. An idle shard costs reads of one cell, nearly all of them in this region.
//!
//! Rows, projections and cursors of a single-region shard are read in the region that serves it:
//! only that one is sure to have them. While it is lost and not failed over, its readers wait.

use std::sync::Arc;
use std::time::Duration;

use conversation::log::LogFrame;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use store::{Mark, Store};
use tasks::Tasks;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use wire::{Durability, Position, ShardId, Slot};

use super::log_tail::{CommittedLog, LogTail, Page, Publisher, read_despite_damage};
use crate::Projected;

/// Between two reads of a mark that somebody waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Between two reads at the shard's quorum: this region's copy may have missed a write.
const QUORUM_POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Between two reads of a single-region shard's lease: this region may have missed a failover.
const LEASE_POLL_INTERVAL: Duration = Duration::from_secs(15);
/// Pause before a row that is no frame is read again.
const DAMAGE_BACKOFF: Duration = Duration::from_secs(10);
/// Frames that wait for the reader of a stream. Full: the log is not read.
const FRAMES_AHEAD_MAX: usize = 16;

/// A committed frame, and the place behind it.
#[derive(Clone, Debug)]
pub struct Followed {
    /// It may be empty, and then only moves the cursor.
    pub frame: Arc<LogFrame>,
    /// Follow from here to get what comes after the frame.
    pub cursor: Position,
}

/// The committed frames of a shard from a cursor on, or from its beginning, in slot order. The
/// stream outlasts takeovers and outages of the store. It ends only when `tasks` stop.
///
/// - After a failover that lost frames it goes back to the fork. Changes then come again with a
///   `ver` that was seen before and a higher epoch; they replace the lost ones.
/// - Trimmed frames are rebuilt from the projections, conversation by conversation. Meanwhile the
///   cursor stands still.
#[must_use]
pub fn follow(
    store: Arc<dyn Store>,
    shard: ShardId,
    from: Option<Position>,
    tasks: &Tasks,
) -> BoxStream<'static, Followed> {
    let (out, mut followed) = mpsc::channel(FRAMES_AHEAD_MAX);
    // A task of its own: a stream that is not polled must not hold a request of the store open.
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

/// Returns when nobody listens. Cancel safe: `sent` is the cursor of the last frame that was sent.
async fn send_frames(
    log: &CommittedLog,
    sent: &mut Option<Position>,
    out: &mpsc::Sender<Followed>,
) {
    let mut tail = LogTail::unnamed(log.clone(), *sent);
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

async fn read_page(tail: &mut LogTail) -> Vec<Followed> {
    let followed = |frame, cursor| Followed { frame: Arc::new(frame), cursor };
    let rows = match tail.page().await {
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
                tail.pass(at);
                page.push(followed(frame, tail.cursor()));
            }
            Err(error) => {
                let (shard, slot) = (tail.log.shard, at.slot.0);
                tracing::error!(%shard, slot, %error, "a log row cannot be read, retrying");
                sleep(DAMAGE_BACKOFF).await;
                break;
            }
        }
    }
    page
}

/// The last sealed term of a shard. Before the first one, an empty term of epoch 0.
pub(crate) struct StoredLog {
    log: CommittedLog,
    /// This region's copy.
    here: Arc<dyn Store>,
    committed: watch::Sender<Slot>,
    projected: watch::Sender<Slot>,
    /// Somebody waits for the projection of everything before it.
    wanted: watch::Receiver<Slot>,
    _publisher: Publisher,
}

impl StoredLog {
    /// Waits until the store answers.
    pub(crate) async fn open(store: &Arc<dyn Store>, shard: ShardId) -> Self {
        let lease = read_despite_damage(|| store.lease(shard)).await;
        let source = match (shard.durability, lease.acting) {
            (Durability::Region, Some(acting)) => store.at(acting.region),
            (Durability::Region, None) | (Durability::MultiRegion, _) => store.clone(),
        };
        let (epoch, _) = lease.starts.last().unwrap_or_default();
        let (committed, committed_in) = watch::channel(Slot(0));
        let (projected_in, projected, wanted) = Projected::channel(Slot(0));
        let (publisher, mut log) =
            Publisher::start(source, shard, (lease.starts, epoch), committed_in, projected_in);
        log.is_stored = true;
        Self { log, here: store.here(), committed, projected, wanted, _publisher: publisher }
    }

    pub(crate) fn log(&self) -> &CommittedLog {
        &self.log
    }

    /// Moves the marks of the log, and returns when a later term is sealed. Each poll has a loop of
    /// its own: a lost region answers slowly, and must not hold up the others.
    pub(crate) async fn poll(&self) {
        tokio::select! {
            () = self.poll_committed(&self.here, POLL_INTERVAL) => {}
            () = self.poll_committed(&self.log.store, QUORUM_POLL_INTERVAL) => {}
            () = self.poll_checkpoint() => {}
            () = self.poll_lease(), if self.log.shard.durability == Durability::Region => {}
        }
    }

    async fn poll_committed(&self, store: &Arc<dyn Store>, interval: Duration) {
        while self.raise(store, Mark::Committed, &self.committed).await {
            sleep(interval).await;
        }
    }

    /// Reads it only while it is behind, and often only while somebody waits.
    async fn poll_checkpoint(&self) {
        let (mut committed, mut wanted) = (self.committed.subscribe(), self.wanted.clone());
        loop {
            let projected = self.log.projected.slot();
            // `self` holds both senders, so neither wait fails.
            let _ = committed.wait_for(|committed| *committed > projected).await;
            let is_wanted = wanted.wait_for(|wanted| *wanted > projected);
            let _ = tokio::time::timeout(QUORUM_POLL_INTERVAL, is_wanted).await;
            if !self.raise(&self.log.store, Mark::Checkpoint, &self.projected).await {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn poll_lease(&self) {
        loop {
            sleep(LEASE_POLL_INTERVAL).await;
            let lease = self.here.lease(self.log.shard).await;
            if lease.is_ok_and(|lease| lease.starts != self.log.starts) {
                return;
            }
        }
    }

    /// Raises `slot` to a mark. Returns false when the mark is of a later term.
    async fn raise(&self, store: &Arc<dyn Store>, mark: Mark, slot: &watch::Sender<Slot>) -> bool {
        // The next poll makes up for a read that fails.
        let Ok(Some(at)) = store.mark(self.log.shard, &mark).await else { return true };
        if at.epoch > self.log.epoch {
            // Should the lease not show that term, its readers must not spin.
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
