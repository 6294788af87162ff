//! Tails the committed log of a shard: from memory while the reader keeps up, and from the store
//! when it lags. A reader resumes from the cursor written during the previous term.
//!
//! The owner publishes each committed frame once to the shard's ring buffer ([`Publisher`]), and
//! never waits for readers. A reader that falls behind the ring buffer reads pages of the log
//! instead, through a cache shared by all such readers (`Pages`). Delivery is at least once: the
//! reader reports how far it has processed the log, and that cursor is written periodically.
//!
//! Waking every reader for every frame would delay the acknowledgements of a busy shard. Its readers
//! therefore take new messages and receipts in batches. Any other change wakes them at once.

use std::sync::Arc;
use std::time::Duration;

use conversation::consumer::{ConsumeStatus, Consumer};
use conversation::log::{LogFrame, LogFrameError};
use conversation::rebuild::Gap;
use conversation::shard::Starts;
use futures_util::FutureExt as _;
use smol_str::SmolStr;
use store::{Mark, Store};
use tasks::Batching;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior};
use tokio_util::sync::{CancellationToken, DropGuard};
use wire::change::Event;
use wire::{Epoch, Position, ShardId, Slot};

use super::pages::{Pages, ROWS_MAX};
use crate::Projected;
use crate::rebuild::{REBUILD_AFTER, Rebuild};
use crate::retry::retry_read;

/// Number of committed frames kept in memory for readers. Older frames are read from the store.
const RING_FRAMES_MAX: usize = 256;
/// Time between the batches of a busy shard.
const BATCH_INTERVAL: Duration = Duration::from_millis(25);
const CURSOR_INTERVAL: Duration = Duration::from_millis(500);
/// Delay before the log is read again after a missing row.
const GAP_BACKOFF: Duration = Duration::from_secs(1);

/// Returns a timer for writing progress marks. It ticks immediately, and then at multiples of
/// `period` after `origin`, so that timers with the same origin tick together.
#[must_use]
pub fn mark_interval(origin: Instant, period: Duration) -> Interval {
    let mut interval = tokio::time::interval_at(origin, period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
    interval
}

/// Resumes a paused [`mark_interval`], so that it next ticks together with the others.
pub fn skip_missed_tick(interval: &mut Interval) {
    interval.tick().now_or_never();
}

/// The committed log of one shard during one term. Cheap to clone.
#[derive(Clone)]
pub struct CommittedLog {
    pub shard: ShardId,
    pub starts: Starts,
    pub epoch: Epoch,
    /// All slots before this one are acknowledged. It advances after the frame has been published.
    pub committed: watch::Receiver<Slot>,
    /// All slots before this one are projected.
    pub projected: Projected,
    /// Cancelled when the term ends.
    pub term_ended: CancellationToken,
    pub store: Arc<dyn Store>,
    /// The origin of the readers' [`mark_interval`].
    pub marks_origin: Instant,
    /// Whether another node serves the shard, in which case all frames come from the store and none
    /// from the ring buffer.
    pub(super) is_stored: bool,
    pages: Arc<Pages>,
    ring: broadcast::WeakSender<Arc<LogFrame>>,
    /// Changes when a frame must not wait for the next batch.
    urgent: watch::Receiver<()>,
}

impl CommittedLog {
    /// Subscribes to the frames that are committed from now on. Returns `None` if the term has
    /// ended.
    #[must_use]
    pub fn subscribe(&self) -> Option<broadcast::Receiver<Arc<LogFrame>>> {
        self.ring.upgrade().map(|ring| ring.subscribe())
    }
}

/// The owner's side of a [`CommittedLog`]. Dropping it ends the term for all readers.
pub struct Publisher {
    ring: broadcast::Sender<Arc<LogFrame>>,
    urgent: watch::Sender<()>,
    _term_guard: DropGuard,
}

impl Publisher {
    pub fn start(
        store: Arc<dyn Store>,
        shard: ShardId,
        starts: Starts,
        epoch: Epoch,
        committed: watch::Receiver<Slot>,
        projected: Projected,
    ) -> (Self, CommittedLog) {
        let (ring, _) = broadcast::channel(RING_FRAMES_MAX);
        let urgent = watch::Sender::new(());
        let term_ended = CancellationToken::new();
        let log = CommittedLog {
            shard,
            starts,
            epoch,
            committed,
            projected,
            term_ended: term_ended.clone(),
            store,
            marks_origin: Instant::now(),
            is_stored: false,
            pages: Arc::default(),
            ring: ring.downgrade(),
            urgent: urgent.subscribe(),
        };
        (Self { ring, urgent, _term_guard: term_ended.drop_guard() }, log)
    }

    /// Publishes a committed frame without waiting. Must be called before the committed mark moves
    /// past the frame.
    pub fn publish(&self, frame: &Arc<LogFrame>) {
        // Sending fails only if there are no readers.
        let _ = self.ring.send(frame.clone());
        if !frame.changes.iter().all(|change| matches!(change.event, Event::Message(_))) {
            self.urgent.send_replace(());
        }
    }
}

/// An independent reader of a [`CommittedLog`], with a durable cursor.
pub struct LogTail {
    pub log: CommittedLog,
    /// The key of the stored cursor, or `None` if the caller persists the cursor.
    mark: Option<Mark>,
    consumer: Consumer,
    written: Option<Position>,
    /// When the next row was first found to be committed but missing from the log.
    missing_since: Option<Instant>,
    rebuild: Option<Rebuild>,
    /// `None` if the term had already ended when this reader was opened.
    frames: Option<broadcast::Receiver<Arc<LogFrame>>>,
    tick: Interval,
    batching: Batching,
    /// Whether the stored cursor is at the end of the log, so that the timer is paused.
    is_idle: bool,
}

/// The next action for a reader of the log.
pub enum Next {
    /// A frame from the ring buffer. Pass it to [`LogTail::advance`].
    Frame(Arc<LogFrame>),
    /// The ring buffer no longer holds the next frame. Call [`LogTail::read_page`].
    Behind,
    /// The cursor should be written. Call [`LogTail::write_cursor`].
    WriteCursor,
    /// The term has ended.
    Ended,
}

/// The data that follows the reader's cursor.
pub enum Page {
    /// Committed log rows. Call [`LogTail::advance_past`] for each one. If the list is empty, read
    /// again.
    Rows(Vec<(Position, Result<LogFrame, LogFrameError>)>),
    /// A frame rebuilt from the projections for a trimmed part of the log. The cursor does not
    /// move.
    Rebuilt(LogFrame),
    /// The trimmed part is fully rebuilt, and the cursor has moved past it.
    RebuiltAll,
}

impl LogTail {
    /// Opens a reader at the cursor stored under `name`.
    pub async fn open(name: &'static str, log: CommittedLog) -> Self {
        let mark = Mark::Consumer(SmolStr::new_static(name));
        // Subscribe before reading the cursor, so that no frame is missed in between.
        let frames = log.subscribe();
        let written = retry_read(|| log.store.mark(log.shard, &mark)).await;
        Self { mark: Some(mark), written, frames, ..Self::at_cursor(log, written) }
    }

    /// Opens a reader at a cursor that the caller persists. It reads only from the store.
    pub(super) fn at_cursor(log: CommittedLog, cursor: Option<Position>) -> Self {
        let tick = mark_interval(log.marks_origin, CURSOR_INTERVAL);
        let consumer = Consumer::new(None);
        let mut tail = Self {
            batching: Batching::new(log.marks_origin, BATCH_INTERVAL),
            log,
            mark: None,
            consumer,
            written: None,
            missing_since: None,
            rebuild: None,
            frames: None,
            tick,
            is_idle: false,
        };
        tail.seek(cursor);
        tail
    }

    /// Moves to the oldest row of the log, unless a cursor is stored.
    pub(super) async fn skip_history(&mut self) {
        if self.written.is_some() {
            return;
        }
        let CommittedLog { store, shard, starts, .. } = &self.log;
        let until = retry_read(|| store.trimmed(*shard)).await;
        if until > Slot(0) {
            let history = Gap { shard: *shard, starts: starts.clone(), from: Slot(0), until };
            self.seek(Some(history.end()));
        }
    }

    /// Moves to `cursor`, or to the fork point if the log forked before it.
    pub fn seek(&mut self, cursor: Option<Position>) {
        self.consumer = Consumer::new(cursor);
        self.consumer.rewind(&self.log.starts);
    }

    /// Returns the position after the last frame read.
    pub fn cursor(&self) -> Position {
        self.consumer.cursor()
    }

    /// Waits for the next action. `has_room` is whether the reader can accept another frame. Cancel
    /// safe.
    pub async fn next(&mut self, has_room: bool) -> Next {
        let Some(frames) = &mut self.frames else { return Next::Ended };
        loop {
            // A frame is published before the committed mark advances. If the mark is ahead and no
            // frame is queued, the ring buffer has dropped one.
            let behind = self.consumer.next_slot() < *self.log.committed.borrow_and_update();
            if self.is_idle && (behind || self.written < Some(self.consumer.cursor())) {
                self.is_idle = false;
                skip_missed_tick(&mut self.tick);
            }
            if has_room && behind && frames.is_empty() {
                // Under load, a reader that uses only the store is always behind, but must still
                // write its cursor.
                let is_due = self.log.is_stored && self.tick.tick().now_or_never().is_some();
                return if is_due { Next::WriteCursor } else { Next::Behind };
            }
            let is_paused = frames.is_empty() && self.batching.is_active();
            tokio::select! {
                biased;
                () = self.log.term_ended.cancelled() => return Next::Ended,
                _ = self.tick.tick(), if !self.is_idle => return Next::WriteCursor,
                () = self.batching.tick(), if is_paused => {}
                Ok(()) = self.log.urgent.changed(), if is_paused => {}
                frame = frames.recv(), if has_room && !is_paused => match frame {
                    Ok(frame) => {
                        self.batching.record();
                        return Next::Frame(frame);
                    }
                    Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return Next::Ended,
                },
                Ok(()) = self.log.committed.changed(), if !is_paused => {}
            }
        }
    }

    /// Advances past a frame and returns the previous cursor. Returns `None` if the frame is not
    /// the next one, because it was already read or the ring buffer dropped an earlier frame.
    pub fn advance(&mut self, frame: &LogFrame) -> Option<Position> {
        (frame.slot == self.consumer.next_slot()).then(|| self.advance_past(frame.at()))
    }

    /// Returns whether `slot` is the next slot to read.
    pub fn is_next(&self, slot: Slot) -> bool {
        slot == self.consumer.next_slot()
    }

    /// Advances past the next row regardless of its content, and returns the previous cursor.
    pub fn advance_past(&mut self, at: Position) -> Position {
        let before = self.consumer.cursor();
        self.consumer = Consumer::new(Some(Position { slot: at.slot.next(), ..at }));
        before
    }

    /// Reads a page from the store. Does not move the cursor, except when it returns
    /// [`Page::RebuiltAll`]. Sleeps briefly if a log row is missing.
    pub async fn read_page(&mut self) -> Page {
        if let Some(rebuild) = self.rebuild.take() {
            return self.next_rebuilt(rebuild).await;
        }
        let mut consumer = self.consumer;
        let CommittedLog { pages, store, shard, committed, .. } = &self.log;
        let rows = pages.read(store.as_ref(), *shard, consumer.next_slot(), committed).await;
        let committed = Position { epoch: self.log.epoch, slot: *self.log.committed.borrow() };
        let batch = consumer.consume(&rows, rows.len() < ROWS_MAX, &self.log.starts, committed);
        let page = batch.rows.iter().map(|row| (row.at, LogFrame::from_row(row))).collect();
        match batch.status {
            ConsumeStatus::Hole(slot) if batch.rows.is_empty() => self.on_missing_row(slot).await,
            ConsumeStatus::Hole(_)
            | ConsumeStatus::ReadMore
            | ConsumeStatus::CaughtUp
            | ConsumeStatus::StaleStarts(_) => {
                self.missing_since = None;
            }
        }
        Page::Rows(page)
    }

    /// Handles a committed slot that is missing from the log, because it is not replicated yet or
    /// has been trimmed.
    async fn on_missing_row(&mut self, slot: Slot) {
        let projected = self.log.projected.slot();
        let since = *self.missing_since.get_or_insert_with(Instant::now);
        let trimmed = self.log.store.trimmed(self.log.shard).await;
        let is_trimmed = trimmed.is_ok_and(|before| slot < before);
        if (is_trimmed || since.elapsed() >= REBUILD_AFTER) && slot < projected {
            let gap = Gap {
                shard: self.log.shard,
                starts: self.log.starts.clone(),
                from: slot,
                until: projected,
            };
            self.rebuild = Some(Rebuild::new(self.log.store.clone(), gap));
        } else if is_trimmed {
            // Only the checkpoint has yet to be read.
            let mut projected = self.log.projected.clone();
            let wait = tokio::time::timeout(GAP_BACKOFF, projected.wait_for(slot.next()));
            if matches!(wait.await, Ok(Err(_))) {
                tokio::time::sleep(GAP_BACKOFF).await;
            }
        } else {
            tracing::warn!(
                shard = %self.log.shard,
                slot = slot.0,
                "committed row is missing from the log, retrying"
            );
            tokio::time::sleep(GAP_BACKOFF).await;
        }
    }

    async fn next_rebuilt(&mut self, mut rebuild: Rebuild) -> Page {
        match rebuild.next().await {
            Ok(Some(frame)) => {
                self.rebuild = Some(rebuild);
                Page::Rebuilt(frame)
            }
            Ok(None) => {
                self.missing_since = None;
                self.seek(Some(rebuild.end()));
                Page::RebuiltAll
            }
            Err(error) => {
                tracing::warn!(shard = %self.log.shard, %error, "failed to rebuild trimmed log rows, retrying");
                self.rebuild = Some(rebuild);
                tokio::time::sleep(GAP_BACKOFF).await;
                Page::Rows(Vec::new())
            }
        }
    }

    /// Persists that all frames before `cursor` are processed, unless that is already stored. A
    /// failed write is ignored, because the next write supersedes it.
    pub async fn write_cursor(&mut self, cursor: Position) {
        let Some(mark) = &self.mark else { return };
        if self.written.is_some_and(|written| written >= cursor) {
            self.is_idle = cursor.slot >= *self.log.committed.borrow();
            return;
        }
        match self.log.store.write_mark(self.log.shard, mark, cursor).await {
            Ok(()) => self.written = Some(cursor),
            Err(error) => tracing::debug!(%error, ?mark, "failed to write the consumer cursor"),
        }
    }
}
