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

use crate::mutants;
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
        let (updates_tx, updates) = watch::channel(0);
        #[expect(clippy::disallowed_methods, reason = "bounded by the number of moves in progress")]
        let (done_tx, done) = mpsc::unbounded_channel();
        let shared =
            Arc::new(Mutex::new(Shared { mover: Mover::new(log.shard, None), awaited: false }));
        let driver_shared = shared.clone();
        tasks.spawn("moves", async move {
            let driver = Driver {
                tail: LogTail::open(CURSOR, log).await,
                shard_client,
                watermark,
                shared: driver_shared,
                in_flight: BTreeSet::new(),
                offers_by_id: BTreeMap::new(),
                last_offer_id: 0,
                retry_at: None,
                done_tx,
                updates: updates_tx,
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
    in_flight: BTreeSet<Offer>,
    offers_by_id: BTreeMap<u64, Offer>,
    last_offer_id: u64,
    /// After a rejected offer, the time at which offers resume.
    retry_at: Option<Instant>,
    done_tx: mpsc::UnboundedSender<(u64, Response)>,
    updates: watch::Sender<u64>,
}

impl Driver {
    async fn run(mut self, mut done: mpsc::UnboundedReceiver<(u64, Response)>) {
        let log = self.tail.log.clone();
        if mutants::is_active("move-forgotten") {
            let slot = *log.committed.borrow();
            self.tail.seek(Some(Position { epoch: log.epoch, slot }));
        }
        self.shared.lock().mover = Mover::new(log.shard, Some(self.tail.cursor()));
        // If the previous owner finished every move, the owner task was only waiting for the
        // cursor.
        self.wake_owner();
        let mut watermark = self.watermark.watermark();
        loop {
            let awaits_replication = self.make_offers(*watermark.borrow_and_update());
            let has_capacity = self.shared.lock().mover.has_room();
            let retry_at = self.retry_at;
            tokio::select! {
                biased;
                Some((offer_id, response)) = done.recv() => self.on_response(offer_id, &response),
                next = self.tail.next(has_capacity) => match next {
                    Next::Frame(frame) => self.on_frame(&frame),
                    Next::Behind => self.catch_up().await,
                    Next::WriteCursor => self.write_cursor().await,
                    Next::Ended => return self.write_cursor().await,
                },
                Ok(()) = watermark.changed(), if awaits_replication => {}
                () = tokio::time::sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {
                    self.retry_at = None;
                }
            }
        }
    }

    /// Sends the offers for conversations that their target shard can already read. Returns whether
    /// other offers are still waiting for replication.
    fn make_offers(&mut self, watermark: Slot) -> bool {
        let (ready, open, next): (Vec<Offer>, usize, Slot) = {
            let mover = &mut self.shared.lock().mover;
            mover.set_readable(watermark);
            (mover.offers().collect(), mover.pending_count(), mover.next_slot())
        };
        if self.retry_at.is_none() {
            for offer in ready.iter().filter(|offer| !self.in_flight.contains(offer)) {
                self.last_offer_id += 1;
                self.offers_by_id.insert(self.last_offer_id, *offer);
                let Offer { conversation, generation: n, ver, from, to } = *offer;
                let epoch = self.tail.log.epoch;
                let (offer_id, done) = (self.last_offer_id, self.done_tx.clone());
                let respond = Box::new(move |response| {
                    // The term may have ended, in which case the next owner repeats the offer.
                    let _ = done.send((offer_id, response));
                });
                self.shard_client.send(Request {
                    shard: to,
                    conversation,
                    actor: system_actor(),
                    command: MeshCommand::AcceptTransfer { generation: n, ver, from, epoch },
                    respond,
                });
            }
            self.in_flight.extend(&ready);
        }
        let more = open > ready.len();
        if more {
            self.watermark.wait_for(next);
        }
        more
    }

    fn on_response(&mut self, offer_id: u64, response: &Response) {
        let Some(offer) = self.offers_by_id.remove(&offer_id) else { return };
        self.in_flight.remove(&offer);
        match response {
            Response::Answered(Ok(Answer::TransferAccepted { everywhere: true })) => {
                tracing::info!(conversation = %offer.conversation, to = %offer.to, n = offer.generation, "moved");
                metrics::counter!("hearth_moves_total").increment(1);
                self.shared.lock().mover.transfer_accepted(offer.conversation, offer.generation);
                self.wake_owner();
            }
            Response::Answered(Ok(Answer::TransferAccepted { everywhere: false })) => {
                self.shared.lock().mover.on_arrived(offer.conversation, offer.generation);
                self.wake_owner();
                self.retry_at = Some(Instant::now() + OFFER_BACKOFF);
            }
            Response::Answered(_) | Response::Moved(_) => {
                tracing::warn!(
                    ?response,
                    conversation = %offer.conversation,
                    to = %offer.to,
                    "transfer not accepted, offering it again"
                );
                self.retry_at = Some(Instant::now() + OFFER_BACKOFF);
            }
        }
    }

    fn on_frame(&mut self, frame: &LogFrame) {
        if self.tail.advance(frame).is_some() {
            self.shared.lock().mover.on_frame(frame);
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
        let rows = match self.tail.read_page().await {
            Page::Rows(rows) => rows,
            Page::Rebuilt(frame) => {
                self.shared.lock().mover.on_rebuilt_frame(&frame);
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
                Ok(frame) => self.on_frame(&frame),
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
