//! The invariants of the cross-region model.
//!
//! - An acknowledged row is valid according to the epoch starts in the lease row at that moment,
//!   provided that all clocks are within their stated bounds.
//! - A term that does not fork starts with everything committed before it. A term that forks never
//!   reports more frames as missing than really are.
//! - A term starts without holes or duplicate messages, and no message is acknowledged twice.
//! - While no fork is open, every acknowledged message is in the log. Salvage therefore recovers
//!   everything.
//! - A consumer processes only committed rows, and has processed the valid row of every slot before
//!   its cursor.

use hearth_conversation::shard::{Lease, Term};
use wire::{Position, Slot};

use super::{Mutant, SLOTS_MAX, State, World, bit, positions};

impl State {
    pub(super) fn check_term_start(
        &self,
        world: &World,
        before: &Lease,
        term: &Term,
    ) -> Result<(), String> {
        for slot in (0..term.start.0).map(Slot) {
            let row = term.tail.iter().find(|row| row.at.slot == slot);
            let row = row.ok_or_else(|| format!("slot {} is missing below the start", slot.0))?;
            if term.tail.iter().any(|other| other.at != row.at && other.frame == row.frame) {
                return Err(format!(
                    "{:?} occurs twice in the log of epoch {}",
                    row.frame, term.epoch.0
                ));
            }
        }
        let truncated = positions(self.committed)
            .filter(|&at| before.starts.owns(at) && !self.lease.starts.owns(at));
        let missing = truncated.count() as u64;
        let reported = match (&term.loss, world.mutant) {
            (None, _) if missing > 0 => {
                return Err(format!("{missing} committed frames were truncated without a fork"));
            }
            (Some(_), Some(Mutant::LossCountsUncommittedRows)) => {
                self.rows_past(before, term.start)
            }
            (Some(_), Some(Mutant::LossUsesStaleCommitMark)) => {
                let highest =
                    self.marks_in_flight().into_iter().flatten().map(|mark| mark.slot.0).max();
                highest.unwrap_or(0).saturating_sub(term.start.0)
            }
            (loss, _) => loss.map_or(0, |loss| loss.frames_min),
        };
        if reported > missing {
            return Err(format!(
                "at least {reported} frames were reported missing, but only {missing} are"
            ));
        }
        self.clone().check_no_loss().map(|_| ())
    }

    /// Mutant only: counts the in-flight rows past `end`, as a naive estimate of the loss.
    fn rows_past(&self, before: &Lease, end: Slot) -> u64 {
        let slots = (end.0..SLOTS_MAX).map(Slot);
        let rows = slots
            .filter_map(|slot| before.starts.owner_of(slot).map(|epoch| Position { epoch, slot }));
        rows.filter(|&at| self.content[bit(at)] != 0).count() as u64
    }

    pub(super) fn acknowledged(mut self, world: &World, at: Position) -> Result<Self, String> {
        let message = self.content[bit(at)];
        let is_valid = self.lease.starts.owns(at);
        if !is_valid && !world.bounds.bad_clock {
            return Err(format!("{at:?} is acknowledged but void"));
        }
        let twice = positions(self.committed).any(|other| {
            other != at && self.content[bit(other)] == message && self.lease.starts.owns(other)
        });
        if is_valid && twice {
            return Err(format!(
                "message {message} is acknowledged at {at:?} but is already in the log"
            ));
        }
        self.committed |= 1 << bit(at);
        self.acked[usize::from(message) - 1] = true;
        self.project(world, None, at);
        self.check_no_loss()
    }

    /// Checks that every acknowledged message is in the log, unless a fork is still open.
    pub(super) fn check_no_loss(self) -> Result<Self, String> {
        if !self.lease.forks.is_empty() {
            return Ok(self);
        }
        for message in (1..).zip(self.acked).filter(|&(_, acked)| acked).map(|(message, _)| message)
        {
            let rows = (0..super::POSITIONS).filter(|&bit| self.content[bit] == message);
            // Messages outside the bounds of this search are marked as acknowledged and have no
            // rows.
            let mut rows = rows.map(super::position).peekable();
            if rows.peek().is_some() && !rows.any(|at| self.lease.starts.owns(at)) {
                return Err(format!("message {message} was acknowledged and is lost"));
            }
        }
        Ok(self)
    }
}
