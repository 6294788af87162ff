//! The state of one subscriber to one conversation.

use wire::Epoch;

use super::{ChangePosition, Progress, StartAt};

/// Maximum number of times that a user may be removed and re-added while this edge lags behind.
/// Older entries are dropped.
const READDS_MAX: usize = 256;

/// A subscriber waiting for the shard owner to confirm the user's membership or report the
/// conversation's head.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Waiting<S> {
    pub(super) client: S,
    pub(super) from: StartAt,
    /// Id of the watch request on the current stream that includes this subscriber.
    pub(super) request_id: Option<u64>,
    pub(super) readds: Readds,
    pub(super) pause_pending: bool,
    /// Set if the client has been promised the changes from before the owner's response.
    pub(super) floor: Option<Floor>,
}

/// The start of a subscriber that was greeted before the owner responded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Floor {
    /// The subscriber receives the changes after this one, if its user was a member then.
    pub(super) ver: u64,
    /// Identifies the membership that the user's stream has listed.
    pub(super) joined_seq: u64,
    /// Whether the owner has reported that this membership has ended.
    pub(super) has_ended: bool,
}

impl<S> Waiting<S> {
    pub(super) fn new(client: S, from: StartAt) -> Self {
        let readds = Readds::default();
        Self { client, from, request_id: None, readds, pause_pending: false, floor: None }
    }

    /// Returns whether the subscriber waits for its user's stream instead of the owner.
    pub(super) fn awaits_leave(&self) -> bool {
        self.floor.is_some_and(|floor| floor.has_ended)
    }
}

/// An established subscription.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Subscription<S> {
    pub(super) client: S,
    pub(super) state: State,
    pub(super) readds: Readds,
    /// Whether the subscriber must be paused before its first event.
    pub(super) pause_pending: bool,
    /// Terms that began while the subscriber was paused, each as the position before the term and
    /// its epoch, in ascending order. Any change from an older term that the subscriber has after
    /// such a position was lost with a region.
    pub(super) forks: Vec<(ChangePosition, Epoch)>,
    /// The backfill's progress, if the backfill took the subscriber beyond the edge's cursor.
    pub(super) ahead: Option<Box<Progress>>,
}

impl<S> Subscription<S> {
    /// Records that all changes after `at` belong to `epoch` or a later one.
    pub(super) fn record_term(&mut self, at: ChangePosition, epoch: Epoch) {
        self.forks.retain(|(known, _)| known.ver < at.ver);
        self.forks.push((at, epoch));
    }

    /// Returns the position to which a backfill must rewind if it has sent changes that were lost
    /// in a fork. Clears the recorded forks.
    pub(super) fn take_resume_at(&mut self, progress: &Progress) -> Option<ChangePosition> {
        let forks = std::mem::take(&mut self.forks);
        let is_beyond =
            |(at, epoch): &(ChangePosition, Epoch)| progress.last_before(*epoch) > at.ver;
        forks.into_iter().find(is_beyond).map(|(at, _)| at)
    }
}

/// The delivery state of a subscriber.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum State {
    /// Receives every new change.
    Live,
    /// Receives the changes after this `ver`.
    After(u64),
    /// Receives no live changes while a backfill sends the missing ones.
    Paused,
    /// Receives nothing, because the user is no longer a member.
    Gone,
}

impl State {
    /// Returns whether the subscriber has everything up to `ver`, the conversation's current
    /// position, and receives new changes.
    pub(super) fn is_live_at(self, ver: u64) -> bool {
        match self {
            Self::Live => true,
            Self::After(from) => from <= ver,
            Self::Paused | Self::Gone => false,
        }
    }
}

/// The `ver`s after which a user was re-added, in ascending order. A re-add is reported by the
/// user's own stream, so it may arrive before this conversation delivers the preceding removal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Readds(Vec<u64>);

impl Readds {
    pub(super) fn insert(&mut self, ver: u64) {
        if let Err(index) = self.0.binary_search(&ver) {
            self.0.insert(index, ver);
            if self.0.len() > READDS_MAX {
                self.0.remove(0);
            }
        }
    }

    /// For a user removed by change `ver`, returns the `ver` after which they are a member again,
    /// if any. The entry is kept, because a fork may deliver the same removal again.
    pub(super) fn after(&self, ver: u64) -> Option<u64> {
        self.0.get(self.0.partition_point(|readd| *readd < ver)).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_removal_maps_to_the_next_readd() {
        let mut readds = Readds::default();
        for ver in [29, 9, 19, 9] {
            readds.insert(ver);
        }
        assert_eq!(readds.after(5), Some(9));
        assert_eq!(readds.after(15), Some(19));
        assert_eq!(readds.after(40), None, "re-adds before the removal are ignored");
        assert_eq!(readds.after(15), Some(19), "the removal was delivered again");
    }
}
