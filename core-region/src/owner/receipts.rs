//! Schedules when the receipts of a shard are committed to the log and announced to watchers during
//! one term (the period in which one owner serves the shard). The rules are in
//! [`conversation::receipts`].

use std::time::Duration;

use conversation::receipts::{Announcer, ReceiptUpdate, ReportedReceipt, Uncommitted};
use tokio::time::Instant;
use wire::command::Actor;
use wire::receipt::Receipt;
use wire::signal::Signal;
use wire::{ConversationId, ShardId};

use super::entry::Entry;
use crate::feed::Feed;

/// How long receipts are batched before they are committed. An otherwise idle shard commits all its
/// receipts once per second, and a busy shard has few receipts per frame.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which the [`Announcer`] releases the announcements that it has rate-limited.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Receipts {
    uncommitted: Uncommitted,
    announcer: Announcer,
    /// The time of the next commit, while receipts are being batched.
    commit_at: Option<Instant>,
    /// The time of the next announcement, while the announcer is active.
    announce_at: Option<Instant>,
    /// Whether announcements are suppressed by load shedding.
    pub(super) are_shed: bool,
}

impl Receipts {
    /// Returns the number of receipts that wait for a frame.
    pub(super) fn uncommitted(&self) -> usize {
        self.uncommitted.len()
    }

    /// Handles a receipt from an edge. Other signals are forwarded earlier and never reach this
    /// function.
    pub(super) fn receive(
        &mut self,
        feed: &Feed,
        shard: ShardId,
        entry: &mut Entry,
        actor: &Actor,
        signal: &Signal,
    ) {
        let Signal::Receipt { read, seq, private, away } = *signal else { return };
        if entry.conversation.check_served_by(shard).is_err() {
            // The conversation is in another shard, or is moving to one.
            return;
        }
        let reported = ReportedReceipt { read, seq, private, away };
        let receipt_update =
            entry.conversation.receive_receipt(actor, reported, entry.committed_seq);
        let Some(ReceiptUpdate { receipts, delivery, audience }) = receipt_update else { return };
        for receipt in receipts {
            if !self.uncommitted.add(receipt) {
                telemetry::queue::dropped("core_receipts");
                metrics::counter!("hearth_receipts_dropped_total").increment(1);
            }
        }
        let now = Instant::now();
        if delivery.is_some() {
            entry.receipt_times.record(&actor.user, now);
        }
        self.commit_at.get_or_insert(now + COMMIT_INTERVAL);
        if let Some(delivery) = delivery.filter(|_| !self.are_shed) {
            if let Some(announcement) = self.announcer.announce(delivery, audience) {
                feed.signal(announcement);
            }
            self.announce_at.get_or_insert(now + ANNOUNCE_INTERVAL);
        }
    }

    /// Performs the work that is due. With `flush_now`, all batched receipts are committed without
    /// further delay.
    pub(super) fn tick(&mut self, feed: &Feed, flush_now: bool) {
        let now = Instant::now();
        if self.commit_at.is_some_and(|at| flush_now || at <= now) {
            self.flush();
        }
        if self.announce_at.is_some_and(|at| at <= now) {
            self.announcer.next_interval().into_iter().for_each(|delivery| feed.signal(delivery));
            self.announce_at = self.announcer.is_in_use().then(|| now + ANNOUNCE_INTERVAL);
        }
    }

    /// Returns when [`Receipts::tick`] next has work, or `None` if it has none until the next
    /// receipt.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        [self.commit_at, self.announce_at].into_iter().flatten().min()
    }

    /// Ends the current batch without waiting for its deadline, and queues its receipts for the
    /// next log frames. Returns the number of frames needed to write all queued receipts.
    pub(super) fn flush(&mut self) -> usize {
        self.commit_at = None;
        self.uncommitted.release()
    }

    /// Returns whether receipts are queued for the log. If so, the owner must write a frame even if
    /// it has no changes to commit.
    pub(super) fn has_queued(&self) -> bool {
        self.uncommitted.has_released()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.uncommitted.is_empty()
    }

    /// Removes and returns the receipts for the next frame. This includes all receipts of the
    /// conversations in `moved_out`, which are moving to another shard.
    pub(super) fn take(&mut self, moved_out: &[ConversationId]) -> Vec<Receipt> {
        self.uncommitted.take(moved_out)
    }
}
