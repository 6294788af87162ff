//! The state machine of a shard owner during its term. It appends frames to consecutive slots, with
//! several in flight, and determines which slots may be acknowledged.
//!
//! A slot may be acknowledged once it and all earlier slots are durable, **and** a check made after
//! that has confirmed the term ([`AckBy`]). The check is a read of the fence, which a check of the
//! timed lease may have to follow. One check can cover many slots. A newer epoch in the fence
//! ends the term, after which this owner acknowledges nothing further.
//!
//! For every frame, the driver calls [`Owner::next_slot`], encodes the frame, calls
//! [`Owner::append`], writes the row, and reports each outcome to [`Owner::on_append`]. Whenever
//! [`Owner::start_fence_read`] returns a ticket, the driver reads the fence and calls
//! [`Owner::on_fence`]. Whenever [`Owner::start_clock_read`] returns a ticket, it reads the clock
//! and calls [`Owner::on_clock`]. It acknowledges the slots that these return, in order. If the
//! lease has expired, the driver renews it and requests another ticket.
//!
//! In a term that commits by votes, the driver also sends each row to the regions, reports their
//! responses to [`Owner::on_vote`], and acknowledges the slots from [`Owner::take_voted`]. Such a
//! term reads the fence only for answers, and must read it in a majority of the regions.
//!
//! An *answer* is a response that the owner derives from its state without committing anything,
//! such as a rejection. A replaced owner's state is stale, so an answer needs the same check, made
//! after it was decided (the read-only queries of Raft, section 6.4 of
//! <https://github.com/ongardie/dissertation>). The driver reports answers to
//! [`Owner::on_answers`] and holds them until [`Owner::confirmed_answers`] includes them.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use wire::{Epoch, Position, RegionId, Slot};

use super::core_lease::Uptime;
use super::lease::Nonce;
use super::renewal::LeaseGrant;
use super::term::{AckBy, Term};
use super::votes::Tally;
use crate::log::LogRow;

/// A ticket for a fence read in progress. Only an [`Owner`] can create one, so a read never covers
/// more than was durable when it started.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[must_use = "read the fence, then pass this ticket and the result to `on_fence`"]
pub struct FenceRead {
    /// Everything before this slot was durable when the read was started.
    covers: Slot,
    /// The number of answers that were decided when the read was started.
    answers: u64,
}

/// A ticket for a clock read. Only an [`Owner`] can create one, so a reading never covers more than
/// was durable before it was taken (L3).
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[must_use = "read the clock, then pass this ticket and the reading to `on_clock`"]
pub struct ClockRead {
    /// Everything before this slot was durable and, if the term requires it, confirmed by the
    /// fence.
    covers: Slot,
    /// The number of answers that were decided and, if the term requires it, confirmed by the
    /// fence.
    answers: u64,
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
    answers: Answers,
    stopped: Option<Stopped>,
}

/// The number of this term's answers that have reached each stage. Answers pass the stages in the
/// order in which they were decided.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Answers {
    decided: u64,
    /// Covered by a fence read that is in progress or has succeeded.
    reading: u64,
    fenced: u64,
    confirmed: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct InFlight {
    frame: Bytes,
    durable: bool,
    votes: Tally,
    /// The number of answers that the frame's votes confirm, because they were decided before it
    /// was appended.
    answers: u64,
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
            answers: Answers::default(),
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
        let answers = if matches!(self.ack_by, AckBy::Votes(_)) { self.answers.decided } else { 0 };
        let votes = Tally::default();
        self.in_flight.push_back(InFlight { frame: frame.clone(), durable: false, votes, answers });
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
        let at = Position { epoch: self.epoch, slot };
        let Some(entry) = self.entry(slot) else { return Ok(None) };
        match outcome {
            Appended::Durable => {
                entry.durable = true;
                Ok(None)
            }
            Appended::Unknown if entry.durable => Ok(None),
            Appended::Unknown => Ok(Some(LogRow { at, frame: entry.frame.clone() })),
        }
    }

    /// Returns `None` for a slot that is already acknowledged or was never assigned.
    fn entry(&mut self, slot: Slot) -> Option<&mut InFlight> {
        self.in_flight.get_mut(usize::try_from(slot.0.checked_sub(self.acked.0)?).ok()?)
    }

    /// Handles the fence that a region has read after it wrote the row for `slot`.
    ///
    /// # Errors
    /// Fails if the fence holds a newer epoch or the term has already ended.
    pub fn on_vote(&mut self, slot: Slot, region: RegionId, fence: Epoch) -> Result<(), Stopped> {
        self.on_idle_fence(Some(fence))?;
        if let (AckBy::Votes(voters), Some(entry)) = (self.ack_by, self.entry(slot)) {
            entry.votes.add(voters, region);
        }
        Ok(())
    }

    /// Returns the slots that may now be acknowledged because they are durable and have a majority
    /// of the votes, in order and each exactly once.
    pub fn take_voted(&mut self) -> Range<u64> {
        let mut end = self.acked;
        if let (AckBy::Votes(voters), None) = (self.ack_by, self.stopped) {
            let is_voted = |entry: &&InFlight| entry.durable && entry.votes.is_majority(voters);
            for entry in self.in_flight.iter().take_while(is_voted) {
                end = end.next();
                self.answers.confirmed = self.answers.confirmed.max(entry.answers);
            }
        }
        self.acknowledge(end)
    }

    /// Records that `decided` answers have been decided since the start of the term.
    pub fn on_answers(&mut self, decided: u64) {
        self.answers.decided = self.answers.decided.max(decided);
    }

    /// Returns how many of the term's answers were decided while no successor could have
    /// acknowledged anything. Each may be sent once the changes that it depends on are
    /// acknowledged.
    #[must_use]
    pub fn confirmed_answers(&self) -> u64 {
        self.answers.confirmed
    }

    /// Returns a ticket for a fence read to start **now**, if it would cover more slots than the
    /// reads in progress. Several reads may be in progress at once. Answers start a read of their
    /// own only if no read in progress covers other answers, so any number of them costs one read
    /// per round trip.
    #[must_use]
    pub fn start_fence_read(&mut self) -> Option<FenceRead> {
        if self.stopped.is_some() {
            return None;
        }
        // A fence read cannot replace votes, because its regions need not have the frame yet.
        let covers =
            if matches!(self.ack_by, AckBy::Votes(_)) { self.fenced } else { self.durable() };
        let Answers { decided, reading, fenced, .. } = self.answers;
        let answers_wait = decided > reading && reading == fenced;
        if covers <= self.reading && !answers_wait {
            return None;
        }
        self.reading = self.reading.max(covers);
        self.answers.reading = decided;
        Some(FenceRead { covers, answers: decided })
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
            self.answers.reading = self.answers.fenced;
        } else {
            self.fenced = self.fenced.max(read.covers);
            self.reading = self.reading.max(self.fenced);
            self.answers.fenced = self.answers.fenced.max(read.answers);
            self.answers.reading = self.answers.reading.max(self.answers.fenced);
        }
        Ok(if self.ack_by.uses_timed_lease() {
            self.acknowledge(self.acked)
        } else {
            self.answers.confirmed = self.answers.confirmed.max(self.answers.fenced);
            self.acknowledge(self.fenced)
        })
    }

    /// Returns a ticket for a clock read to perform **now**, if the term acknowledges under a timed
    /// lease and there are slots to acknowledge or answers to confirm.
    #[must_use]
    pub fn start_clock_read(&self) -> Option<ClockRead> {
        if !self.ack_by.uses_timed_lease() {
            return None;
        }
        let covers = self.fenced;
        let answers = self.answers.fenced;
        let is_needed = covers > self.acked || answers > self.answers.confirmed;
        (self.stopped.is_none() && is_needed).then_some(ClockRead { covers, answers })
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
        if is_valid {
            self.answers.confirmed = self.answers.confirmed.max(read.answers);
        }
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
mod tests;
