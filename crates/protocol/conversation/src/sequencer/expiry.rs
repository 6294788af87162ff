//! Raises the retention floor, below which messages cannot be read or amended.
//!
//! The floor only covers messages that every region has, so their seqs are never reassigned, and an
//! expiry has the same meaning on both sides of a fork.

use wire::change::{Event, Expired};
use wire::command::{Ack, Actor, Refusal};
use wire::{ErrorCode, Position, Slot};

use super::{Conversation, Decision, Outcome};
use crate::dedupe::Dedupe;
use crate::moving::DecisionContext;

impl Conversation {
    /// Returns the seq before which all messages have expired.
    #[must_use]
    pub fn first_seq(&self) -> u64 {
        self.first_seq
    }

    /// Hides the messages below a stored floor whose expiry was lost or never committed.
    pub fn keep_floor(&mut self, first_seq: u64) {
        self.first_seq = self.first_seq.max(first_seq.min(self.head_seq + 1));
    }

    /// Returns the slot that the replication watermark must have reached before the message with
    /// this [stamp](crate::moving::stamp) may expire.
    #[must_use]
    pub fn watermark_to_expire(&self, stamp: Position) -> Slot {
        // Everything from before a move has already been replicated (M5).
        if stamp.epoch > self.location.epoch_base { stamp.slot.next() } else { Slot(0) }
    }

    pub(super) fn decide_expire(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        requested: Expired,
        last_stamp: Position,
    ) -> Result<Decision, Refusal> {
        self.facts_for(&actor.tenant)?;
        let is_valid = !self.location.is_abandoned(last_stamp, context.starts);
        if requested.first_seq == 0 && (is_valid || last_stamp == Position::default()) {
            let Self { logged_first_seq: seq, last_epoch: epoch, head_ver: ver, .. } = *self;
            let ack = Ack { seq, epoch, ts_ms: self.last_ts_ms, duplicate: true, ver };
            return Ok(Decision::AlreadyApplied(Outcome::Ack(ack)));
        }
        if (1..=self.logged_first_seq).contains(&requested.first_seq) {
            return Ok(Decision::AlreadyApplied(Outcome::Noted));
        }
        let expired = self.expiry(requested).filter(|_| is_valid).ok_or_else(|| {
            Refusal::new(ErrorCode::Conflict, "the last expiring message does not exist")
        })?;
        Ok(self.commit(context, expired))
    }

    /// Returns the event that raises the floor, or `None` unless `first_seq` is above the current
    /// floor and all messages before it exist.
    pub(super) fn expiry(&self, requested: Expired) -> Option<Event> {
        let first_seq = requested.first_seq;
        let pins: Vec<u64> = self.pins.iter().copied().filter(|seq| *seq >= first_seq).collect();
        let pins = (pins.len() < self.pins.len()).then_some(pins);
        (self.logged_first_seq < first_seq && first_seq <= self.head_seq + 1)
            .then_some(Event::Expired(Expired { pins, ..requested }))
    }

    /// Counts an expired message during a replay. Only the store still knows its `client_msg_id`.
    pub(super) fn apply_placeholder(&mut self, event: &Event) {
        if let Some(seq) = event.expired_seq() {
            (self.head_seq, self.dedupe) = (seq, Dedupe::partial(self.head_ver));
        }
    }

    pub(super) fn apply_expired(&mut self, expired: &Expired) {
        self.first_seq = self.first_seq.max(expired.first_seq);
        self.logged_first_seq = self.logged_first_seq.max(expired.first_seq);
        self.pins.retain(|seq| *seq >= expired.first_seq);
        self.targets.on_expired(expired.first_seq);
    }
}
