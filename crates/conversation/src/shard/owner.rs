//! The state machine of a shard owner during its term. It appends frames to consecutive slots, with
//! several in flight, and determines which slots may be acknowledged.
//!
//! A slot may be acknowledged once it and all earlier slots are durable, **and** a check made after
//! that has confirmed the term ([`AckBy`]). The check is a read of the fence, a comparison of the
//! clock with the timed lease, or both. One check can cover many slots. A newer epoch in the fence
//! ends the term, after which this owner acknowledges nothing further.
//!
//! For every frame, the driver calls [`Owner::next_slot`], encodes the frame, calls
//! [`Owner::append`], writes the row, and reports each outcome to [`Owner::on_append`]. Whenever
//! [`Owner::start_fence_read`] returns a ticket, the driver reads the fence and calls
//! [`Owner::on_fence`]. Whenever [`Owner::start_clock_read`] returns a ticket, it reads the clock
//! and calls [`Owner::on_clock`]. It acknowledges the slots that these return, in order. If the
//! lease has expired, the driver renews it and requests another ticket.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use wire::{Epoch, Position, Slot};

use super::core_lease::Uptime;
use super::lease::Nonce;
use super::renewal::LeaseGrant;
use super::term::{AckBy, Term};
use crate::log::LogRow;

/// A ticket for a fence read in progress. Only an [`Owner`] can create one, so a read never covers
/// more than was durable when it started.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[must_use = "read the fence, then pass this ticket and the result to `on_fence`"]
pub struct FenceRead {
    /// Everything before this slot was durable when the read was started.
    covers: Slot,
}

/// A ticket for a clock read. Only an [`Owner`] can create one, so a reading never covers more than
/// was durable before it was taken (L3).
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[must_use = "read the clock, then pass this ticket and the reading to `on_clock`"]
pub struct ClockRead {
    /// Everything before this slot was durable and, if the term requires it, confirmed by the
    /// fence.
    covers: Slot,
}

/// The outcome of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Appended {
    /// Written at the quorum of the durability class.
    Durable,
    /// The write failed or timed out. The row may have been written, or may still be written later.
    Unknown,
}

/// The error returned once the term has ended, because the fence holds a newer epoch or the driver
/// gave up the term. Nothing more is acknowledged. Only the next owner can determine the outcome of
/// the frames in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[error("the term has ended: {}", fence.map_or("given up".into(), |epoch| format!("epoch {} is in the fence", epoch.0)))]
pub struct Stopped {
    /// The epoch in the fence, or `None` if the driver gave up the term.
    pub fence: Option<Epoch>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Owner {
    epoch: Epoch,
    ack_by: AckBy,
    incarnation: Option<Nonce>,
    /// Everything before this slot may be acknowledged.
    acked: Slot,
    /// Everything before this slot is confirmed by the fence. It is at least `acked`, unless the
    /// term acknowledges without reading the fence.
    fenced: Slot,
    /// One entry for each slot from `acked` on.
    in_flight: VecDeque<InFlight>,
    /// The highest slot covered by a fence read in progress, or `fenced` if there is none.
    reading: Slot,
    stopped: Option<Stopped>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct InFlight {
    frame: Bytes,
    durable: bool,
}

impl Owner {
    /// Starts serving a term. The term's tail must already be projected.
    #[must_use]
    pub fn new(term: &Term) -> Self {
        Self {
            epoch: term.epoch,
            ack_by: term.ack_by,
            incarnation: term.incarnation,
            acked: term.start,
            fenced: term.start,
            in_flight: VecDeque::new(),
            reading: term.start,
            stopped: None,
        }
    }

    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    #[must_use]
    pub fn ack_by(&self) -> AckBy {
        self.ack_by
    }

    /// Returns the incarnation under whose timed lease the term was claimed.
    #[must_use]
    pub fn incarnation(&self) -> Option<Nonce> {
        self.incarnation
    }

    /// Returns the slot for the next frame.
    #[must_use]
    pub fn next_slot(&self) -> Slot {
        Slot(self.acked.0 + self.in_flight.len() as u64)
    }

    /// Returns the number of frames appended but not yet acknowledged. The driver must limit this
    /// number.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Returns the committed mark to publish. Everything before it is acknowledged.
    #[must_use]
    pub fn committed(&self) -> Position {
        Position { epoch: self.epoch, slot: self.acked }
    }

    /// Returns the reason why the term has ended, if it has.
    #[must_use]
    pub fn stopped(&self) -> Option<Stopped> {
        self.stopped
    }

    /// Ends the term voluntarily, for a drain or shutdown. Nothing more is acknowledged. For a
    /// graceful stop, first stop appending and wait until [`Owner::in_flight`] is 0.
    pub fn stop(&mut self) {
        self.stopped.get_or_insert(Stopped { fence: None });
    }

    /// Releases the shard (L6) and returns the end of the log, to be recorded with
    /// [`Lease::released_at`](super::Lease::released_at). The owner stops permanently, **regardless
    /// of the outcome of that write**.
    ///
    /// Returns `None` if the owner has already stopped or frames are in flight. In the latter case,
    /// stop appending and acknowledge those frames first.
    pub fn release(&mut self) -> Option<Slot> {
        if self.stopped.is_some() || !self.in_flight.is_empty() {
            return None;
        }
        self.stop();
        Some(self.acked)
    }

    /// Assigns the next slot to a frame and returns the row to write.
    ///
    /// # Errors
    /// Fails if the term has ended. The driver must not write the frame.
    pub fn append(&mut self, frame: Bytes) -> Result<LogRow, Stopped> {
        self.check()?;
        let at = Position { epoch: self.epoch, slot: self.next_slot() };
        self.in_flight.push_back(InFlight { frame: frame.clone(), durable: false });
        Ok(LogRow { at, frame })
    }

    /// Handles the outcome of writing the row for `slot`. If the outcome is unknown, returns the
    /// row to write again. The same frame is retried in the same slot until the outcome is known or
    /// the term ends.
    ///
    /// # Errors
    /// Fails if the term has ended. The driver must not retry the write.
    pub fn on_append(&mut self, slot: Slot, outcome: Appended) -> Result<Option<LogRow>, Stopped> {
        self.check()?;
        // Ignore a late result for a slot that is already acknowledged or was never assigned.
        let index = slot.0.checked_sub(self.acked.0).and_then(|index| usize::try_from(index).ok());
        let Some(entry) = index.and_then(|index| self.in_flight.get_mut(index)) else {
            return Ok(None);
        };
        match outcome {
            Appended::Durable => {
                entry.durable = true;
                Ok(None)
            }
            Appended::Unknown if entry.durable => Ok(None),
            Appended::Unknown => {
                let at = Position { epoch: self.epoch, slot };
                Ok(Some(LogRow { at, frame: entry.frame.clone() }))
            }
        }
    }

    /// Returns a ticket for a fence read to start **now**, if it would cover more slots than the
    /// reads in progress. Several reads may be in progress at once.
    #[must_use]
    pub fn start_fence_read(&mut self) -> Option<FenceRead> {
        if self.stopped.is_some() {
            return None;
        }
        let covers = self.durable();
        if covers <= self.reading {
            return None;
        }
        self.reading = covers;
        Some(FenceRead { covers })
    }

    /// Handles the result of a fence read. `fence` is `None` if the read failed, in which case the
    /// driver starts another. Returns the slots that may now be acknowledged, in order and each
    /// exactly once.
    ///
    /// # Errors
    /// Fails if the fence holds a newer epoch or the term has already ended. The driver must
    /// acknowledge nothing more.
    pub fn on_fence(
        &mut self,
        read: FenceRead,
        fence: Option<Epoch>,
    ) -> Result<Range<u64>, Stopped> {
        self.on_idle_fence(fence)?;
        if fence.is_none() {
            // Other reads in progress remain valid. At worst, this starts one unnecessary read.
            self.reading = self.fenced;
        } else {
            self.fenced = self.fenced.max(read.covers);
            self.reading = self.reading.max(self.fenced);
        }
        Ok(if self.ack_by == AckBy::Fence {
            self.acknowledge(self.fenced)
        } else {
            self.acknowledge(self.acked)
        })
    }

    /// Returns a ticket for a clock read to perform **now**, if the term acknowledges under a timed
    /// lease and there are slots to acknowledge.
    #[must_use]
    pub fn start_clock_read(&self) -> Option<ClockRead> {
        let covers = match self.ack_by {
            AckBy::Fence => return None,
            AckBy::Lease => self.durable(),
            AckBy::FenceAndLease => self.fenced,
        };
        (self.stopped.is_none() && covers > self.acked).then_some(ClockRead { covers })
    }

    /// Handles a clock reading, given the process's lease grant at that time. Returns the slots
    /// that may now be acknowledged, in order and each exactly once. The range is empty if the
    /// lease has expired, in which case the driver renews it and starts another read.
    ///
    /// # Errors
    /// Fails if the term has already ended. The driver must acknowledge nothing more.
    pub fn on_clock(
        &mut self,
        read: ClockRead,
        now: Uptime,
        grant: Option<LeaseGrant>,
    ) -> Result<Range<u64>, Stopped> {
        self.check()?;
        let is_valid = grant
            .is_some_and(|grant| Some(grant.incarnation) == self.incarnation && now < grant.until);
        Ok(self.acknowledge(if is_valid { read.covers } else { self.acked }))
    }

    fn durable(&self) -> Slot {
        let durable = self.in_flight.iter().take_while(|entry| entry.durable).count();
        Slot(self.acked.0 + durable as u64)
    }

    fn acknowledge(&mut self, end: Slot) -> Range<u64> {
        let from = self.acked;
        if end > from {
            self.in_flight.drain(..(end.0 - from.0) as usize);
            self.acked = end;
        }
        from.0..self.acked.0
    }

    /// Handles a fence read that no slot was waiting for, which lets an idle owner detect the end
    /// of its term. `fence` is `None` if the read failed.
    ///
    /// # Errors
    /// Fails if the fence holds a newer epoch or the term has already ended.
    pub fn on_idle_fence(&mut self, fence: Option<Epoch>) -> Result<(), Stopped> {
        self.check()?;
        match fence {
            Some(fence) if fence > self.epoch => {
                let stopped = Stopped { fence: Some(fence) };
                self.stopped = Some(stopped);
                Err(stopped)
            }
            _ => Ok(()),
        }
    }

    fn check(&self) -> Result<(), Stopped> {
        self.stopped.map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::shard::{Nonce, Starts};

    const INCARNATION: Nonce = Nonce(8);

    fn owner(start: u64) -> Owner {
        owner_by(AckBy::Fence, start)
    }

    fn owner_by(ack_by: AckBy, start: u64) -> Owner {
        let starts = Starts::from_iter([(Epoch(3), Slot(start))]);
        Owner::new(&Term {
            epoch: Epoch(3),
            nonce: Nonce(1),
            start: Slot(start),
            starts,
            checkpoint: Slot(0),
            tail: vec![],
            ack_by,
            incarnation: Some(INCARNATION),
            loss: None,
            forks: vec![],
        })
    }

    fn at(ms: u64) -> Uptime {
        Uptime(Duration::from_millis(ms))
    }

    fn grant(until_ms: u64) -> Option<LeaseGrant> {
        Some(LeaseGrant { incarnation: INCARNATION, until: at(until_ms) })
    }

    fn append(owner: &mut Owner, frame: &'static str) -> Slot {
        owner.append(Bytes::from_static(frame.as_bytes())).unwrap().at.slot
    }

    fn durable(owner: &mut Owner, slot: Slot) {
        assert_eq!(owner.on_append(slot, Appended::Durable), Ok(None));
    }

    #[test]
    fn frames_take_consecutive_slots_from_the_start_of_the_term() {
        let mut owner = owner(7);
        assert_eq!(owner.next_slot(), Slot(7));
        let row = owner.append(Bytes::from_static(b"a")).unwrap();
        assert_eq!(row.at, Position { epoch: Epoch(3), slot: Slot(7) });
        assert_eq!(append(&mut owner, "b"), Slot(8));
        assert_eq!(owner.next_slot(), Slot(9));
        assert_eq!(owner.in_flight(), 2);
    }

    #[test]
    fn nothing_is_acknowledged_without_a_fence_read_started_after_it_was_durable() {
        let mut owner = owner(0);
        let first = append(&mut owner, "a");
        assert_eq!(owner.start_fence_read(), None, "nothing is durable");
        durable(&mut owner, first);
        let read = owner.start_fence_read().unwrap();
        let second = append(&mut owner, "b");
        durable(&mut owner, second);
        assert_eq!(
            owner.on_fence(read, Some(Epoch(3))),
            Ok(0..1),
            "the second was durable only after the read started"
        );
        let read = owner.start_fence_read().unwrap();
        assert_eq!(owner.on_fence(read, Some(Epoch(2))), Ok(1..2));
        assert_eq!(owner.committed(), Position { epoch: Epoch(3), slot: Slot(2) });
        assert_eq!(owner.start_fence_read(), None, "nothing is left to cover");
    }

    #[test]
    fn a_gap_delays_the_acknowledgement_of_later_slots() {
        let mut owner = owner(0);
        for frame in ["a", "b", "c"] {
            append(&mut owner, frame);
        }
        durable(&mut owner, Slot(1));
        durable(&mut owner, Slot(2));
        assert_eq!(owner.start_fence_read(), None);
        durable(&mut owner, Slot(0));
        let read = owner.start_fence_read().unwrap();
        assert_eq!(owner.on_fence(read, Some(Epoch(3))), Ok(0..3), "one read covers them all");
    }

    #[test]
    fn concurrent_fence_reads_may_complete_in_any_order() {
        let mut owner = owner(0);
        let first = append(&mut owner, "a");
        let second = append(&mut owner, "b");
        durable(&mut owner, first);
        let early = owner.start_fence_read().unwrap();
        assert_eq!(owner.start_fence_read(), None, "a read in progress already covers these slots");
        durable(&mut owner, second);
        let late = owner.start_fence_read().unwrap();
        assert_eq!(owner.on_fence(late, Some(Epoch(3))), Ok(0..2));
        assert_eq!(
            owner.on_fence(early, Some(Epoch(3))),
            Ok(2..2),
            "each slot is acknowledged once"
        );
    }

    #[test]
    fn a_failed_fence_read_is_retried() {
        let mut owner = owner(0);
        let slot = append(&mut owner, "a");
        durable(&mut owner, slot);
        let read = owner.start_fence_read().unwrap();
        assert_eq!(owner.on_fence(read, None), Ok(0..0));
        let read = owner.start_fence_read().unwrap();
        assert_eq!(owner.on_fence(read, Some(Epoch(3))), Ok(0..1));
    }

    #[test]
    fn an_append_with_unknown_outcome_is_retried_with_the_same_frame_and_slot() {
        let mut owner = owner(0);
        let row = owner.append(Bytes::from_static(b"a")).unwrap();
        append(&mut owner, "b");
        assert_eq!(owner.on_append(row.at.slot, Appended::Unknown), Ok(Some(row.clone())));
        assert_eq!(
            owner.on_append(row.at.slot, Appended::Unknown),
            Ok(Some(row.clone())),
            "every retry uses the same row"
        );
        durable(&mut owner, row.at.slot);
        assert_eq!(
            owner.on_append(row.at.slot, Appended::Unknown),
            Ok(None),
            "the late result of an earlier attempt is ignored"
        );
        assert_eq!(
            owner.on_append(Slot(99), Appended::Durable),
            Ok(None),
            "an unassigned slot is ignored"
        );
    }

    #[test]
    fn a_newer_epoch_in_the_fence_ends_the_term_permanently() {
        let mut owner = owner(0);
        let first = append(&mut owner, "a");
        let second = append(&mut owner, "b");
        durable(&mut owner, first);
        let good = owner.start_fence_read().unwrap();
        durable(&mut owner, second);
        let bad = owner.start_fence_read().unwrap();
        let stopped = Stopped { fence: Some(Epoch(4)) };
        assert_eq!(owner.on_fence(bad, Some(Epoch(4))), Err(stopped));
        assert_eq!(
            owner.on_fence(good, Some(Epoch(3))),
            Err(stopped),
            "an earlier successful read no longer acknowledges anything"
        );
        assert_eq!(owner.append(Bytes::new()), Err(stopped));
        assert_eq!(owner.on_append(first, Appended::Unknown), Err(stopped));
        assert_eq!(owner.start_fence_read(), None);
        assert_eq!(owner.committed().slot, Slot(0));
        owner.stop();
        assert_eq!(owner.stopped(), Some(stopped), "the first reason stays");
    }

    #[test]
    fn an_idle_owner_detects_the_end_of_its_term() {
        let mut owner = owner(0);
        assert_eq!(owner.on_idle_fence(Some(Epoch(3))), Ok(()));
        assert_eq!(owner.on_idle_fence(None), Ok(()), "a failed read does not end the term");
        let stopped = Stopped { fence: Some(Epoch(5)) };
        assert_eq!(owner.on_idle_fence(Some(Epoch(5))), Err(stopped));
        assert_eq!(owner.append(Bytes::new()), Err(stopped));
    }

    #[test]
    fn a_stopped_owner_acknowledges_nothing_more() {
        let mut owner = owner(0);
        let slot = append(&mut owner, "a");
        durable(&mut owner, slot);
        let read = owner.start_fence_read().unwrap();
        owner.stop();
        assert_eq!(owner.on_fence(read, Some(Epoch(3))), Err(Stopped { fence: None }));
    }

    #[test]
    fn in_lease_mode_slots_durable_before_the_clock_read_are_acknowledged_until_expiry() {
        let mut owner = owner_by(AckBy::Lease, 0);
        assert_eq!(owner.start_clock_read(), None);
        for frame in ["a", "b", "c"] {
            append(&mut owner, frame);
        }
        durable(&mut owner, Slot(0));
        durable(&mut owner, Slot(2));
        let read = owner.start_clock_read().unwrap();
        durable(&mut owner, Slot(1));
        assert_eq!(
            owner.on_clock(read.clone(), at(99), grant(100)),
            Ok(0..1),
            "the rest became durable after the reading"
        );
        assert_eq!(owner.on_clock(read, at(99), grant(100)), Ok(1..1), "each slot once");
        let read = owner.start_clock_read().unwrap();
        for late in [grant(100), None, Some(LeaseGrant { incarnation: Nonce(9), until: at(500) })] {
            assert_eq!(owner.on_clock(read.clone(), at(100), late), Ok(1..1));
        }
        let again = owner.start_clock_read().unwrap();
        assert_eq!(owner.on_clock(again, at(100), grant(200)), Ok(1..3), "renewed");
    }

    #[test]
    fn in_lease_mode_the_fence_acknowledges_nothing_but_still_ends_the_term() {
        let mut owner = owner_by(AckBy::Lease, 0);
        let slot = append(&mut owner, "a");
        durable(&mut owner, slot);
        let read = owner.start_fence_read().unwrap();
        assert_eq!(owner.on_fence(read, Some(Epoch(3))), Ok(0..0));
        let clock = owner.start_clock_read().unwrap();
        assert!(owner.on_idle_fence(Some(Epoch(4))).is_err());
        assert!(owner.on_clock(clock, at(1), grant(100)).is_err());
        assert_eq!(owner.start_clock_read(), None);
    }

    #[test]
    fn a_single_region_owner_checks_the_lease_for_slots_confirmed_by_the_fence() {
        let mut owner = owner_by(AckBy::FenceAndLease, 0);
        let first = append(&mut owner, "a");
        let second = append(&mut owner, "b");
        durable(&mut owner, first);
        assert_eq!(owner.start_clock_read(), None, "the fence was not read");
        let read = owner.start_fence_read().unwrap();
        durable(&mut owner, second);
        assert_eq!(owner.on_fence(read, Some(Epoch(3))), Ok(0..0), "the fence alone is not enough");
        let clock = owner.start_clock_read().unwrap();
        assert_eq!(
            owner.on_clock(clock, at(1), grant(100)),
            Ok(0..1),
            "the fence has not confirmed the second slot"
        );
        let read = owner.start_fence_read().unwrap();
        assert_eq!(owner.on_fence(read, Some(Epoch(3))), Ok(1..1));
        let clock = owner.start_clock_read().unwrap();
        assert_eq!(owner.on_clock(clock, at(2), grant(100)), Ok(1..2));
    }

    #[test]
    fn a_release_requires_all_slots_to_be_acknowledged_and_ends_the_term() {
        let mut owner = owner_by(AckBy::Lease, 4);
        let slot = append(&mut owner, "a");
        assert_eq!(owner.release(), None, "a frame is still in flight");
        durable(&mut owner, slot);
        let read = owner.start_clock_read().unwrap();
        assert_eq!(owner.on_clock(read.clone(), at(1), grant(100)), Ok(4..5));
        assert_eq!(owner.release(), Some(Slot(5)));
        assert!(
            owner.append(Bytes::new()).is_err() && owner.on_clock(read, at(2), grant(100)).is_err()
        );
        assert_eq!(owner.release(), None, "once");
    }
}
