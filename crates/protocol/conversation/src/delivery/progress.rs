//! Tracks the progress of a backfill, and where it must resume if a fork is detected while it runs.

use wire::{Epoch, UserId};

use super::{ChangePosition, Deliverable, Seqs};

/// Number of terms that a backfill tracks. For older terms it records only that all changes were
/// sent.
const TERMS_MAX: usize = 16;

/// The changes that a backfill has sent so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Progress {
    position: ChangePosition,
    /// The last seq that the client reports having. It may be ahead of this edge.
    client_seq: u64,
    /// The last `ver` that the client reports having, if it syncs by `ver`.
    client_ver: u64,
    /// The epochs of the changes sent, in ascending order, each with the last `ver` before that
    /// epoch.
    terms: Vec<(Epoch, u64)>,
    /// If the user is not a member at `position`, a `ver` after which they are known to be one.
    absent_until: Option<u64>,
    /// The end of the history that a member has requested. Removals within it hide nothing.
    history_until: u64,
}

impl Progress {
    #[must_use]
    pub fn from(position: ChangePosition) -> Self {
        Self { position, ..Self::default() }
    }

    #[must_use]
    pub fn position(&self) -> ChangePosition {
        self.position
    }

    /// Records that the client reports having all messages up to `seq`.
    pub fn set_client_seq(&mut self, seq: u64) {
        (self.client_seq, self.client_ver) = (seq, 0);
    }

    /// Records that the client reports having all changes up to `ver`.
    pub fn set_client_ver(&mut self, ver: u64) {
        (self.client_seq, self.client_ver) = (0, ver);
    }

    /// Returns whether the client reports having more than exists up to `head`.
    #[must_use]
    pub fn is_client_beyond(&self, head: ChangePosition) -> bool {
        head.seq < self.client_seq || head.ver < self.client_ver
    }

    /// Returns whether the client already has the change with this `ver` and these `seqs`.
    #[must_use]
    pub fn has_change(&self, ver: u64, seqs: Option<Seqs>) -> bool {
        ver <= self.client_ver || self.has_message(seqs)
    }

    /// Returns whether the client has changes that this backfill has not reached yet.
    #[must_use]
    pub fn is_behind_client(&self) -> bool {
        self.is_client_beyond(self.position)
    }

    /// Returns whether the change with these `seqs` is a message that the client already has.
    #[must_use]
    pub fn has_message(&self, seqs: Option<Seqs>) -> bool {
        seqs.is_some_and(|seqs| seqs.before < seqs.after && seqs.after <= self.client_seq)
    }

    /// Records that the client gets every change up to `ver`, even from between two memberships.
    pub fn set_history_until(&mut self, ver: u64) {
        self.history_until = ver;
    }

    /// Returns whether delivery to `user` stops after this change, unless they are added again.
    #[must_use]
    pub fn stops_at(&self, change: &impl Deliverable, user: &UserId) -> bool {
        change.ver() > self.history_until && change.removes(user)
    }

    /// Records that the user was removed, and is a member again after the change `readd_ver`. The
    /// changes up to there are still examined, because the session knows nothing of memberships that
    /// ended before it began.
    pub fn record_absent(&mut self, readd_ver: u64) {
        self.absent_until = Some(readd_ver);
    }

    /// Returns whether the next change belongs to a membership of `user`.
    pub fn admit(&mut self, change: &impl Deliverable, user: &UserId) -> bool {
        self.absent_until.take_if(|until| change.ver() > *until || change.adds(user));
        self.absent_until.is_none()
    }

    /// Moves the position to the end of the user's absence, if they are absent.
    pub fn skip_absence(&mut self) -> ChangePosition {
        self.position.ver = self.position.ver.max(self.absent_until.take().unwrap_or(0));
        self.position
    }

    /// Records that the change at `at` has been sent.
    pub fn record_sent(&mut self, at: ChangePosition, epoch: Epoch) {
        if self.terms.last().is_none_or(|(last, _)| *last < epoch) {
            if self.terms.len() == TERMS_MAX {
                self.terms.remove(0);
            }
            self.terms.push((epoch, self.position.ver));
        }
        self.position = at;
    }

    /// Returns whether the backfill has sent a change from a term later than `epoch`.
    pub(super) fn is_beyond(&self, epoch: Epoch) -> bool {
        self.terms.last().is_some_and(|(last, _)| *last > epoch)
    }

    /// Returns the last `ver` sent from a term older than `epoch`.
    #[must_use]
    pub fn last_before(&self, epoch: Epoch) -> u64 {
        let newer = self.terms.iter().find(|(term, _)| *term >= epoch);
        newer.map_or(self.position.ver, |(_, before)| *before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_from_the_new_history_are_not_fetched_again() {
        let mut progress = Progress::from(ChangePosition { ver: 3, seq: 2 });
        progress.record_sent(ChangePosition { ver: 4, seq: 3 }, Epoch(1));
        assert_eq!(progress.last_before(Epoch(2)), 4, "all changes are from the old history");
        progress.record_sent(ChangePosition { ver: 5, seq: 4 }, Epoch(2));
        assert_eq!(progress.last_before(Epoch(2)), 4);
        assert_eq!(progress.last_before(Epoch(3)), 5);
        assert_eq!(progress.last_before(Epoch(1)), 3);
    }
}
