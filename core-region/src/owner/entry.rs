//! A conversation in memory. It includes all decided changes, and tracks which of them are
//! committed and projected.

use std::sync::Arc;
use std::time::Duration;

use conversation::dedupe::DEDUPE_RECENT;
use conversation::moving::STAY_MIN;
use conversation::scrub::{Horizon, Page, Scrub};
use conversation::sequencer::Conversation;
use telemetry::queue::{self, Depth};
use tokio::time::Instant;
use topology::following::Senders;
use wire::change::{Change, Event, Recorded};
use wire::command::View;
use wire::{ConversationKind, Durability, Epoch, RegionId, Slot, UserId};

use super::receipt_times::ReceiptTimes;
use super::recent::RecentMessages;
use crate::mutants;

pub(super) struct Entry {
    /// The state after all decided changes, including unacknowledged ones.
    pub(super) conversation: Conversation,
    pub(super) committed_seq: u64,
    pub(super) committed_ver: u64,
    /// The epoch of the last committed change, as clients see it.
    pub(super) committed_epoch: Epoch,
    /// When the last change was committed, or when the conversation was loaded if that is later.
    pub(super) committed_at: Instant,
    /// The last slot of this term that contains a change to the conversation.
    pub(super) last_slot: Option<Slot>,
    /// The seq of the last message that an edge may have acknowledged before this owner (V7).
    pub(super) provisional_seq: u64,
    /// The last `ver` that may have changed the membership.
    last_membership_ver: u64,
    /// While this is not zero, read requests cannot be authorized.
    membership_changes_uncommitted: u32,
    /// The number of changes applied since loading. `projected` counts those that are projected.
    applied: u64,
    projected: u64,
    /// The seq of the last projected message.
    projected_seq: u64,
    /// If the conversation has moved to another shard, the change that moved it is before this
    /// slot.
    pub(super) moved_before: Slot,
    /// Whether this owner moved the conversation to another shard.
    has_moved_out: bool,
    /// When this owner accepted the conversation from another shard.
    arrived_at: Option<Instant>,
    /// The snapshot for the scrubs in progress, and the slot before which its changes lie.
    pub(super) horizon: Option<(Slot, Arc<Horizon>)>,
    /// The rows that were read for the scrub at the front of the queue, unless they are unreadable.
    pub(super) scrub_page: Option<Box<(Scrub, Option<Page>)>>,
    /// The last change of a scrub, until it is projected.
    unprojected_scrub: Option<u64>,
    pub(super) receipt_times: ReceiptTimes,
    pub(super) recent: RecentMessages,
    pub(super) senders: Senders,
    /// The utilization of a service's table, in percent. Absent until a write finds at least 1 %.
    table_fill: Option<Depth>,
}

impl Entry {
    /// Creates the entry for a freshly loaded conversation, whose changes are all projected and
    /// were committed before the slot `committed`.
    pub(super) fn new(conversation: Conversation, committed: Slot) -> Self {
        let projected_seq = conversation.head_seq();
        Self {
            committed_seq: projected_seq,
            committed_ver: conversation.head_ver(),
            committed_epoch: conversation.last_epoch(),
            committed_at: Instant::now(),
            last_membership_ver: conversation.head_ver(),
            conversation,
            last_slot: None,
            provisional_seq: 0,
            membership_changes_uncommitted: 0,
            applied: 0,
            projected: 0,
            projected_seq,
            moved_before: committed,
            has_moved_out: false,
            arrived_at: None,
            horizon: None,
            scrub_page: None,
            unprojected_scrub: None,
            table_fill: None,
            recent: RecentMessages::default(),
            senders: Senders::default(),
            receipt_times: ReceiptTimes::new(projected_seq > 0),
        }
    }

    /// Records that a change was decided, applied and assigned to `slot`.
    pub(super) fn record_applied(&mut self, change: &Change, slot: Slot) {
        self.last_slot = Some(slot);
        self.applied += 1;
        if change.event.changes_membership() {
            self.last_membership_ver = change.ver;
        }
        self.membership_changes_uncommitted += u32::from(blocks_reads(change));
        if matches!(change.event, Event::MovedOut(_)) {
            self.moved_before = slot.next();
            self.has_moved_out = true;
        } else if matches!(change.event, Event::MovedIn(_)) {
            self.arrived_at = Some(Instant::now());
        }
    }

    /// Returns how much longer the conversation must stay in this shard, if at all (M7).
    pub(super) fn remaining_stay(&self) -> Option<Duration> {
        if mutants::is_active("move-without-stay") {
            return None;
        }
        STAY_MIN.checked_sub(self.arrived_at?.elapsed()).filter(|left| !left.is_zero())
    }

    /// Updates the gauge of the fullest table. A user's table is a quota, so it is not included.
    pub(super) fn measure_table(&mut self, may_split: bool) {
        let percent = self.conversation.table_percent_full(may_split);
        if self.table_fill.is_some() || (percent > 0 && self.conversation.id().has_parts()) {
            self.table_fill.get_or_insert_with(|| queue::depth("core_tables", 100)).set(percent);
        }
    }

    /// Records that a change was committed.
    pub(super) fn record_committed(&mut self, change: &Recorded) {
        self.recent.record_committed(change);
        (self.committed_ver, self.committed_epoch) = (change.ver, change.epoch);
        self.committed_at = Instant::now();
        if let Event::Message(message) = &change.event {
            self.committed_seq = message.seq;
        }
        self.membership_changes_uncommitted -= u32::from(blocks_reads(change));
    }

    /// Records that a change was projected.
    pub(super) fn record_projected(&mut self, change: &Change) {
        self.projected += 1;
        if let Event::Message(message) = &change.event {
            self.projected_seq = message.seq;
        }
        self.unprojected_scrub.take_if(|ver| *ver <= change.ver);
        self.conversation.evict_messages(change.ver);
    }

    /// Makes requests that need a message read it again, once the change `ver` is projected. An edit
    /// would otherwise restore what a scrub has just removed.
    pub(super) fn reload_messages_after(&mut self, ver: u64) {
        self.conversation.clear_messages();
        self.unprojected_scrub = Some(ver);
    }

    /// Returns whether the message with this seq is projected.
    pub(super) fn has_projected(&self, seq: u64) -> bool {
        seq <= self.projected_seq && self.unprojected_scrub.is_none()
    }

    /// Returns how many of the changes applied since loading are projected.
    pub(super) fn projected(&self) -> u64 {
        self.projected
    }

    /// Returns the `ver` of the last projected change.
    pub(super) fn projected_ver(&self) -> u64 {
        self.conversation.head_ver() - (self.applied - self.projected)
    }

    /// Returns whether all membership changes are committed.
    pub(super) fn is_membership_committed(&self) -> bool {
        self.membership_changes_uncommitted == 0
    }

    /// Returns whether the conversation's location is safe to report, because losing a region
    /// cannot undo its last move
    /// ([`Location::is_confirmed`](conversation::moving::Location::is_confirmed)).
    pub(super) fn is_location_confirmed(&self) -> bool {
        self.has_moved_out || self.conversation.location().is_confirmed()
    }

    /// Returns whether all changes are projected, so that reloading would lose nothing.
    pub(super) fn is_fully_projected(&self) -> bool {
        self.applied == self.projected
    }

    /// Returns whether a deduplication lookup that started when `projected_at_start` changes were
    /// projected is still valid. It is if the in-memory window covers all changes since then.
    pub(super) fn covers_since(&self, projected_at_start: u64) -> bool {
        self.applied - projected_at_start <= DEDUPE_RECENT as u64
    }

    /// Returns the view with the committed heads. The membership must be committed.
    pub(super) fn view(
        &self,
        region: RegionId,
        reader: Option<&UserId>,
        members_after: Option<&UserId>,
    ) -> View {
        let head_seq = self.committed_seq;
        let head_ver = self.committed_ver;
        View { head_seq, head_ver, ..self.conversation.view(region, reader, members_after) }
    }

    /// Returns the conversation's outline if its membership may have changed after `after_ver`.
    pub(super) fn outline_after(&self, region: RegionId, after_ver: u64) -> Option<Box<View>> {
        let has_changed = self.last_membership_ver > after_ver
            && self.conversation.id().kind != ConversationKind::User;
        let head_seq = self.committed_seq;
        let head_ver = self.committed_ver;
        let outline = || View { head_seq, head_ver, ..self.conversation.outline(region) };
        has_changed.then(|| Box::new(outline()))
    }
}

/// Returns whether reads and watches, and the sends behind them, wait for the change to commit. A
/// multi-region move is final before the conversation arrives.
fn blocks_reads(change: &Change) -> bool {
    let is_final = matches!(change.event, Event::MovedIn(_))
        && change.conversation.shard.durability == Durability::MultiRegion;
    change.event.changes_membership() && !is_final
}
