//! Drives the outgoing moves of a shard by offering each departed conversation to the owner of its
//! target shard (rules M1-M4 of [`conversation::moving`]). It resumes from the previous owner's
//! cursor, so a move continues across takeovers until it is finished. The owner task consults it
//! before redirecting requests for a moved conversation.
//!
//! For single-region shards, a move is offered only after `MovedOut` has reached every region, and
//! the offer is repeated until `MovedIn` has too (M5). Otherwise losing a region could undo half of
//! a move.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conversation::log::LogFrame;
use conversation::moving::{Mover, Offer};
use parking_lot::Mutex;
use tasks::Tasks;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use wire::command::{Answer, MeshCommand};
use wire::{ConversationId, Position, Slot};

use crate::replication::watermark::ReplicationWatermark;
use consumer::log_tail::{CommittedLog, LogTail, Next, Page};
use shard_client::{Request, Response, ShardClient, system_actor};

/// The name of the cursor.
pub(super) const CURSOR: &str = "moves";
/// Delay before a rejected offer is retried.
const OFFER_BACKOFF: Duration = Duration::from_millis(200);
/// Delay before an unreadable log row is read again.
const UNREADABLE_BACKOFF: Duration = Duration::from_secs(5);

/// The owner task's handle to the move driver.
pub(crate) struct Moves {
    shared: Arc<Mutex<Shared>>,
    updates: watch::Receiver<u64>,
}

struct Shared {
    mover: Mover,
    /// Whether the owner task is waiting to send a redirect.
    awaited: bool,
}

impl Moves {
    /// Starts the driver from the previous owner's cursor.
    pub(crate) fn start(
        tasks: &Tasks,
        log: CommittedLog,
        watermark: ReplicationWatermark,
        shard_client: ShardClient,
    ) -> Self {
        let (updates_out, updates) = watch::channel(0);
        #[expect(clippy::disallowed_methods, reason = "bounded by the number of moves in progress")]
        let (done_out, done) = mpsc::unbounded_channel();
        let shared =
            Arc::new(Mutex::new(Shared { mover: Mover::new(log.shard, None), awaited: false }));
        let known = shared.clone();
        tasks.spawn("moves", async move {
            let driver = Driver {
                tail: LogTail::open(CURSOR, log).await,
                shard_client,
                watermark,
                shared: known,
                under_way: BTreeSet::new(),
                numbers: BTreeMap::new(),
                count: 0,
                again_at: None,
                done_out,
                updates: updates_out,
            };
            driver.run(done).await;
        });
        Self { shared, updates }
    }

    /// See [`Mover::may_redirect`]. If this returns `false`, check again when [`Moves::updates`]
    /// resolves.
    pub(crate) fn may_redirect(&self, conversation: &ConversationId, before: Slot) -> bool {
        let mut shared = self.shared.lock();
        let allowed = shared.mover.may_redirect(conversation, before);
        shared.awaited |= !allowed;
        allowed
    }

    /// Makes [`Moves::updates`] resolve when the driver next makes progress.
    pub(crate) fn request_update(&self) {
        self.shared.lock().awaited = true;
    }

    /// Resolves when a pending redirect may have become possible. Cancel safe.
    pub(crate) async fn updates(&mut self) {
        if self.updates.changed().await.is_err() {
            // The driver stops only when the core does.
            std::future::pending::<()>().await;
        }
    }
}

struct Driver {
    /// Positioned after the last frame that the mover has processed.
    tail: LogTail,
    shard_client: ShardClient,
    watermark: ReplicationWatermark,
    shared: Arc<Mutex<Shared>>,
    /// Offers that await a response.
    under_way: BTreeSet<Offer>,
    numbers: BTreeMap<u64, Offer>,
    count: u64,
    /// After a rejected offer, the time at which offers resume.
    again_at: Option<Instant>,
    done_out: mpsc::UnboundedSender<(u64, Response)>,
    updates: watch::Sender<u64>,
}

impl Driver {
    async fn run(mut self, mut done: mpsc::UnboundedReceiver<(u64, Response)>) {
        let log = self.tail.log.clone();
        if forgets_moves() {
            let slot = *log.committed.borrow();
            self.tail.go_to(Some(Position { epoch: log.epoch, slot }));
        }
        self.shared.lock().mover = Mover::new(log.shard, Some(self.tail.cursor()));
        // If the previous owner finished every move, the owner task was only waiting for the
        // cursor.
        self.wake_owner();
        let mut watermark = self.watermark.watermark();
        loop {
            let offers_wait = self.make_offers(*watermark.borrow_and_update());
            let room = self.shared.lock().mover.has_room();
            let again_at = self.again_at;
            tokio::select! {
                biased;
                Some((number, response)) = done.recv() => self.answered(number, &response),
                next = self.tail.next(room) => match next {
                    Next::Frame(frame) => self.take(&frame),
                    Next::Behind => self.catch_up().await,
                    Next::WriteCursor => self.write_cursor().await,
                    Next::Ended => return self.write_cursor().await,
                },
                Ok(()) = watermark.changed(), if offers_wait => {}
                () = tokio::time::sleep_until(again_at.unwrap_or_else(Instant::now)), if again_at.is_some() => {
                    self.again_at = None;
                }
            }
        }
    }

    /// Sends the offers for conversations that their target shard can already read. Returns whether
    /// other offers are still waiting for replication.
    fn make_offers(&mut self, watermark: Slot) -> bool {
        let (ready, open, next): (Vec<Offer>, usize, Slot) = {
            let mover = &mut self.shared.lock().mover;
            mover.reach(watermark);
            (mover.offers().collect(), mover.open(), mover.next_slot())
        };
        if self.again_at.is_none() {
            for offer in ready.iter().filter(|offer| !self.under_way.contains(offer)) {
                self.count += 1;
                self.numbers.insert(self.count, *offer);
                let Offer { conversation, n, ver, from, to } = *offer;
                let (number, done) = (self.count, self.done_out.clone());
                let respond = Box::new(move |response| {
                    // The term may have ended, in which case the next owner repeats the offer.
                    let _ = done.send((number, response));
                });
                self.shard_client.send(Request {
                    shard: to,
                    conversation,
                    actor: system_actor(),
                    command: MeshCommand::AcceptTransfer { n, ver, from },
                    respond,
                });
            }
            self.under_way.extend(&ready);
        }
        let more = open > ready.len();
        if more {
            self.watermark.wait_for(next);
        }
        more
    }

    fn answered(&mut self, number: u64, response: &Response) {
        let Some(offer) = self.numbers.remove(&number) else { return };
        self.under_way.remove(&offer);
        match response {
            Response::Answered(Ok(Answer::TransferAccepted { everywhere: true })) => {
                tracing::info!(conversation = %offer.conversation, to = %offer.to, n = offer.n, "moved");
                metrics::counter!("hearth_moves_total").increment(1);
                self.shared.lock().mover.transfer_accepted(offer.conversation, offer.n);
                self.wake_owner();
            }
            Response::Answered(Ok(Answer::TransferAccepted { everywhere: false })) => {
                self.shared.lock().mover.arrived(offer.conversation, offer.n);
                self.wake_owner();
                self.again_at = Some(Instant::now() + OFFER_BACKOFF);
            }
            Response::Answered(_) | Response::Moved(_) => {
                tracing::warn!(
                    ?response,
                    conversation = %offer.conversation,
                    to = %offer.to,
                    "transfer not accepted, offering it again"
                );
                self.again_at = Some(Instant::now() + OFFER_BACKOFF);
            }
        }
    }

    fn take(&mut self, frame: &LogFrame) {
        if self.tail.advance(frame).is_some() {
            self.shared.lock().mover.take(frame);
            self.wake_owner();
        }
    }

    /// Wakes the owner task if it is waiting for an update.
    fn wake_owner(&self) {
        if std::mem::take(&mut self.shared.lock().awaited) {
            self.updates.send_modify(|updates| *updates += 1);
        }
    }

    /// Reads a page of the log from the store, and processes as many frames as the mover has
    /// capacity for.
    async fn catch_up(&mut self) {
        let rows = match self.tail.page().await {
            Page::Rows(rows) => rows,
            Page::Rebuilt(frame) => {
                self.shared.lock().mover.take_rebuilt(&frame);
                return;
            }
            Page::RebuiltAll => {
                self.shared.lock().mover.skip_to(self.tail.cursor());
                return self.wake_owner();
            }
        };
        for (_, frame) in rows {
            // The rest of the page is read again later.
            if !self.shared.lock().mover.has_room() {
                break;
            }
            match frame {
                Ok(frame) => self.take(&frame),
                // Skipping the row could leave a conversation without a shard.
                Err(error) => {
                    tracing::error!(%error, "failed to decode a log row, moves are blocked until it is readable");
                    return tokio::time::sleep(UNREADABLE_BACKOFF).await;
                }
            }
        }
        tokio::task::coop::consume_budget().await;
    }

    async fn write_cursor(&mut self) {
        let cursor = self.shared.lock().mover.cursor();
        self.tail.write_cursor(cursor).await;
    }
}

/// Fail point for the simulator's mutation tests. It has no effect in other builds.
fn forgets_moves() -> bool {
    fail::fail_point!("move-forgotten", |_| true);
    false
}
