//! Requires a new commit after a failover or restore, which may have undone a device's removal.

use wire::Epoch;
use wire::change::{Change, MlsAction, MlsGroup};

use super::group_event;
use crate::moving::DecisionContext;
use crate::sequencer::Conversation;

impl Conversation {
    /// Returns the change that records that the group needs a commit. `fork` is the shard epoch of
    /// the newest open fork. The owner applies it before any command or stranded change, because a
    /// shard forgets a fork after the salvage. A group that is still unmarked then has lost nothing.
    #[must_use]
    pub fn mls_fork_marker(
        &self,
        context: DecisionContext<'_>,
        fork: Option<Epoch>,
    ) -> Option<Change> {
        let is_due = self.precedes_fork(fork)
            && !self.mls.group.needs_commit
            && !self.is_closed
            && self.location.serves(context.shard);
        is_due.then(|| {
            let group = MlsGroup { needs_commit: true, ..self.mls.group.clone() };
            self.new_change(context, 0, group_event(group, MlsAction::Silent))
        })
    }

    pub(super) fn needs_commit(&self, context: DecisionContext<'_>) -> bool {
        self.mls.group.needs_commit || self.is_committed_before(context.era.floor())
    }

    pub(super) fn precedes_fork(&self, fork: Option<Epoch>) -> bool {
        fork.is_some_and(|fork| self.is_committed_before(self.location.visible_epoch(fork)))
    }

    fn is_committed_before(&self, epoch: Epoch) -> bool {
        self.mls.group.committed_in.first().is_some_and(|last| *last < epoch)
    }
}
