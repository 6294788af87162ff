//! Determines how far a shard's log may be trimmed. Only rows that all readers have passed
//! ([`Readers`]) and that are old enough ([`Search`]) may be removed.
//!
//! A trimmed row is indistinguishable from a gap, and a takeover ends the log at the first gap. No
//! row may therefore be removed while a takeover in any region could still read it. The positions
//! from which a takeover starts must be durable at their quorum before the trim is written. Having
//! read a progress mark does not guarantee that.

use wire::Slot;

use crate::shard::Fork;

/// The positions of all readers of a shard's log. All slots are exclusive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Readers {
    /// The slot at which a takeover starts within the same region, or for a multi-region shard.
    pub checkpoint: Slot,
    /// For single-region shards, the position of the follower in each region of the zone, including
    /// the serving region. A takeover by that region starts there.
    pub followers: Vec<Slot>,
    /// The cursor of each consumer. A consumer without a stored cursor has read nothing.
    pub consumers: Vec<Slot>,
    /// The open forks. From a fork's start on, the previous region has rows that exist nowhere
    /// else.
    pub forks: Vec<Fork>,
}

impl Readers {
    /// Returns the slot before which no reader needs the log. The last row that all readers have
    /// passed is kept, because its timestamp shows how up to date a follower is.
    #[must_use]
    pub fn passed(&self) -> Slot {
        let Self { checkpoint, followers, consumers, forks } = self;
        let all = followers.iter().chain(consumers).copied();
        let all = all.chain(forks.iter().map(|fork| fork.start));
        Slot(all.fold(*checkpoint, Slot::min).0.saturating_sub(1))
    }
}

/// A binary search for the first row that is too recent to trim. Row timestamps fall only across
/// the correction of a clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Search {
    /// Every row before this slot is old enough to trim.
    old: Slot,
    /// No row from this slot on may be trimmed.
    end: Slot,
}

impl Search {
    /// Creates a search over the slots `trimmed..passed`.
    #[must_use]
    pub fn new(trimmed: Slot, passed: Slot) -> Self {
        Self { old: trimmed, end: passed.max(trimmed) }
    }

    /// Returns the next slot to examine, or `None` if the search is complete.
    #[must_use]
    pub fn next(&self) -> Option<Slot> {
        (self.old < self.end).then(|| Slot(self.old.0 + (self.end.0 - self.old.0) / 2))
    }

    /// Records whether the row at `slot` is old enough to trim.
    pub fn on(&mut self, slot: Slot, is_old: bool) {
        if is_old {
            self.old = self.old.max(slot.next());
        } else {
            self.end = self.end.min(slot);
        }
    }

    /// Returns the slot before which the log may be trimmed, based on the rows examined so far.
    #[must_use]
    pub fn found(&self) -> Slot {
        self.old
    }
}

#[cfg(test)]
mod tests {
    use wire::{Epoch, RegionId};

    use super::*;
    use crate::shard::Starts;

    fn fork(start: u64) -> Fork {
        let old = Starts::default();
        Fork { epoch: Epoch(3), start: Slot(start), from: RegionId(1), old }
    }

    #[test]
    fn the_log_is_never_trimmed_past_any_reader() {
        let all = Readers {
            checkpoint: Slot(100),
            followers: vec![Slot(100), Slot(100)],
            consumers: vec![Slot(100)],
            forks: vec![],
        };
        assert_eq!(all.passed(), Slot(99), "the last row stays");
        let behind = [
            Readers { checkpoint: Slot(40), ..all.clone() },
            Readers { followers: vec![Slot(100), Slot(40)], ..all.clone() },
            Readers { consumers: vec![Slot(40), Slot(100)], ..all.clone() },
            Readers { forks: vec![fork(70), fork(40)], ..all.clone() },
        ];
        for readers in behind {
            assert_eq!(readers.passed(), Slot(39), "{readers:?}");
        }
        assert_eq!(Readers { consumers: vec![Slot(0)], ..all }.passed(), Slot(0), "a new consumer");
        assert_eq!(Readers::default().passed(), Slot(0));
    }

    /// Runs a search over rows with these timestamps. Returns the slot found and the number of rows
    /// examined.
    fn trimmed(from: u64, passed: u64, times: &[u64], keep_since: u64) -> (u64, usize) {
        let mut search = Search::new(Slot(from), Slot(passed));
        let mut probes = 0;
        while let Some(slot) = search.next() {
            search.on(slot, times[slot.0 as usize] < keep_since);
            probes += 1;
        }
        (search.found().0, probes)
    }

    #[test]
    fn exactly_the_old_rows_are_trimmed_regardless_of_earlier_trims() {
        let times: Vec<u64> = (0..200).map(|slot| slot / 3).collect();
        for passed in 0..200 {
            for keep_since in 0..70 {
                let old = times.partition_point(|time| *time < keep_since) as u64;
                for from in [0, passed / 2, passed] {
                    let (found, probes) = trimmed(from, passed, &times, keep_since);
                    assert_eq!(found, old.clamp(from, passed), "{from} {passed} {keep_since}");
                    assert!(probes <= 9, "examined {probes} rows");
                }
            }
        }
        assert_eq!(trimmed(9, 3, &times, 70), (9, 0), "the marks that were read may be stale");
    }
}
