//! Tracks the progress of a backfill, and where it must resume if a fork is detected while it runs.

use wire::Epoch;

use super::{ChangePosition, Seqs};

/// Number of terms that a backfill tracks. For older terms it records only that all changes were
/// sent.
const TERMS_MAX: usize = 16;

/// The changes that a backfill has sent so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Progress {
    have: ChangePosition,
    /// The last seq that the client reports having. It may be ahead of this edge.
    claimed: u64,
    /// The epochs of the changes sent, in ascending order, each with the last `ver` before that
    /// epoch.
    terms: Vec<(Epoch, u64)>,
}

impl Progress {
    #[must_use]
    pub fn from(have: ChangePosition) -> Self {
        Self { have, claimed: 0, terms: Vec::new() }
    }

    #[must_use]
    pub fn have(&self) -> ChangePosition {
        self.have
    }

    /// Records that the client reports having all messages up to `seq`.
    pub fn claim(&mut self, seq: u64) {
        self.claimed = seq;
    }

    /// Returns whether the client has messages that this backfill has not reached yet.
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.have.seq < self.claimed
    }

    /// Returns whether the change with these `seqs` is a message that the client already has.
    #[must_use]
    pub fn has_message(&self, seqs: Option<Seqs>) -> bool {
        seqs.is_some_and(|seqs| seqs.before < seqs.after && seqs.after <= self.claimed)
    }

    /// Records that the change at `at` has been sent.
    pub fn brought(&mut self, at: ChangePosition, epoch: Epoch) {
        if self.terms.last().is_none_or(|(last, _)| *last < epoch) {
            if self.terms.len() == TERMS_MAX {
                self.terms.remove(0);
            }
            self.terms.push((epoch, self.have.ver));
        }
        self.have = at;
    }

    /// Returns whether the backfill has sent a change from a term later than `epoch`.
    pub(super) fn is_beyond(&self, epoch: Epoch) -> bool {
        self.terms.last().is_some_and(|(last, _)| *last > epoch)
    }

    /// Returns the last `ver` sent from a term older than `epoch`.
    #[must_use]
    pub fn last_before(&self, epoch: Epoch) -> u64 {
        let newer = self.terms.iter().find(|(term, _)| *term >= epoch);
        newer.map_or(self.have.ver, |(_, before)| *before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_from_the_new_history_are_not_fetched_again() {
        let mut progress = Progress::from(ChangePosition { ver: 3, seq: 2 });
        progress.brought(ChangePosition { ver: 4, seq: 3 }, Epoch(1));
        assert_eq!(progress.last_before(Epoch(2)), 4, "all changes are from the old history");
        progress.brought(ChangePosition { ver: 5, seq: 4 }, Epoch(2));
        assert_eq!(progress.last_before(Epoch(2)), 4);
        assert_eq!(progress.last_before(Epoch(3)), 5);
        assert_eq!(progress.last_before(Epoch(1)), 3);
    }
}
