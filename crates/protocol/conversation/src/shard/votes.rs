//! Counts the votes of regions (rules V1 to V8 in docs/internals/design-rules.md). A region acts as
//! an acceptor of Disk Paxos (<https://lamport.azurewebsites.net/pubs/disk-paxos.pdf>): it votes for
//! a frame if the frame was written there and the fence, read afterwards, is not newer.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wire::stream::Vote;
use wire::{Epoch, Position, RegionId, Slot};

use crate::log::LogRow;

/// Maximum number of voting regions.
const VOTERS_MAX: usize = 7;
/// Maximum number of undecided slots that a [`Learner`] tracks. It drops the oldest beyond that.
pub const LEARNER_SLOTS_MAX: usize = 64;

/// The responses of distinct regions to one request.
pub type Votes = Vec<(RegionId, Vote)>;

/// The regions whose votes count in a term. Unused entries are 0, which is not a region ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Voters([u16; VOTERS_MAX]);

/// A subset of the [`Voters`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Tally(u8);

impl Voters {
    /// Returns `None` unless there are three to seven distinct regions.
    #[must_use]
    pub fn new(regions: impl IntoIterator<Item = RegionId>) -> Option<Self> {
        let mut ids: Vec<u16> = regions.into_iter().map(|region| region.0).collect();
        ids.sort_unstable();
        ids.dedup();
        let mut voters = [0; VOTERS_MAX];
        voters.get_mut(..ids.len())?.copy_from_slice(&ids);
        (ids.len() >= 3 && ids[0] != 0).then_some(Self(voters))
    }

    pub fn regions(self) -> impl Iterator<Item = RegionId> {
        self.0.into_iter().filter(|id| *id != 0).map(RegionId)
    }

    #[must_use]
    pub fn majority(self) -> usize {
        self.regions().count() / 2 + 1
    }

    /// Returns whether a majority has voted in favour of a request from `epoch`.
    #[must_use]
    pub fn accept(self, epoch: Epoch, votes: &Votes) -> bool {
        self.has_majority_of(votes, |vote| vote.fence <= epoch)
    }

    pub(super) fn has_majority_of(self, votes: &Votes, counts: impl Fn(&Vote) -> bool) -> bool {
        let mut tally = Tally::default();
        for (region, _) in votes.iter().filter(|(_, vote)| counts(vote)) {
            tally.add(self, *region);
        }
        tally.is_majority(self)
    }
}

impl Tally {
    pub(super) fn add(&mut self, voters: Voters, region: RegionId) {
        self.0 |= voters.regions().position(|voter| voter == region).map_or(0, |index| 1 << index);
    }

    pub(super) fn is_majority(self, voters: Voters) -> bool {
        self.0.count_ones() as usize >= voters.majority()
    }
}

/// Returns the rows of all promises, ordered by (slot, epoch).
pub(super) fn promised_rows(votes: &Votes) -> Vec<LogRow> {
    let rows = votes.iter().flat_map(|(_, vote)| &vote.promise.rows);
    let mut rows: Vec<_> = rows.cloned().map(|(at, frame)| LogRow { at, frame }).collect();
    rows.sort_by_key(|row| (row.at.slot, row.at.epoch));
    rows.dedup_by_key(|row| row.at);
    rows
}

/// Returns whether a [learner's mark](Learner::committed) proves that the frame at `at` is committed
/// (V7). The mark of a later term does not, because that term may have reused the slot.
#[must_use]
pub fn confirms(mark: Position, at: Position) -> bool {
    mark.epoch == at.epoch && at.slot < mark.slot
}

/// Tracks, outside the owner, how far the frames of one term are committed (V4). With three regions
/// a voter learns this half a round trip before the owner, from its own vote and the owner's.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Learner {
    voters: Voters,
    committed: Position,
    tallies: BTreeMap<Slot, Tally>,
}

impl Learner {
    #[must_use]
    pub fn new(voters: Voters) -> Self {
        Self { voters, committed: Position::default(), tallies: BTreeMap::new() }
    }

    /// Returns the position before which every later term keeps the log.
    #[must_use]
    pub fn committed(&self) -> Position {
        self.committed
    }

    /// Handles the fence that a region has read after it wrote the frame at `at`.
    pub fn on_vote(&mut self, at: Position, region: RegionId, fence: Epoch) {
        if fence <= at.epoch && self.follow(at.epoch) {
            self.tallies.entry(at.slot).or_default().add(self.voters, region);
            self.advance();
        }
    }

    /// Handles the owner's report that everything before `mark` is committed.
    pub fn on_committed(&mut self, mark: Position) {
        if self.follow(mark.epoch) {
            self.committed = self.committed.max(mark);
            self.advance();
        }
    }

    /// Starts over if `epoch` is newer. Returns `false` if it is older.
    fn follow(&mut self, epoch: Epoch) -> bool {
        if epoch > self.committed.epoch {
            self.committed = Position { epoch, slot: Slot(0) };
            self.tallies.clear();
        }
        epoch == self.committed.epoch
    }

    fn advance(&mut self) {
        while let Some((&slot, tally)) = self.tallies.first_key_value() {
            if slot == self.committed.slot && tally.is_majority(self.voters) {
                self.committed.slot = slot.next();
            } else if slot >= self.committed.slot && self.tallies.len() <= LEARNER_SLOTS_MAX {
                break;
            }
            self.tallies.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(slot: u64) -> Position {
        Position { epoch: Epoch(2), slot: Slot(slot) }
    }

    #[test]
    fn voters_are_three_to_seven_distinct_regions() {
        let majority =
            |ids: &[u16]| Some(Voters::new(ids.iter().copied().map(RegionId))?.majority());
        assert_eq!((majority(&[3, 1, 2]), majority(&[1, 2, 3, 9])), (Some(2), Some(3)));
        for invalid in [&[1, 2, 2][..], &[0, 1, 2], &[1, 2, 3, 4, 5, 6, 7, 8], &[]] {
            assert_eq!(majority(invalid), None, "{invalid:?}");
        }
    }

    #[test]
    fn a_learner_ignores_repeated_foreign_and_fenced_votes() {
        let mut learner = Learner::new(Voters::new([1, 2, 3].map(RegionId)).unwrap());
        learner.on_committed(at(5));
        for (region, fence) in [(1, 2), (1, 2), (4, 2), (2, 3)] {
            learner.on_vote(at(5), RegionId(region), Epoch(fence));
        }
        assert_eq!(learner.committed(), at(5));
        learner.on_vote(at(5), RegionId(3), Epoch(1));
        assert_eq!(learner.committed(), at(6));
    }

    #[test]
    fn a_learner_that_missed_a_frame_stays_bounded_and_continues_at_the_owners_mark() {
        let mut learner = Learner::new(Voters::new([1, 2, 3].map(RegionId)).unwrap());
        for (slot, region) in (1..500).flat_map(|slot| [(slot, 1), (slot, 2)]) {
            learner.on_vote(at(slot), RegionId(region), Epoch(2));
        }
        assert_eq!((learner.committed(), learner.tallies.len()), (at(0), LEARNER_SLOTS_MAX));
        learner.on_committed(at(490));
        assert_eq!(learner.committed(), at(500));
    }
}
