//! Selects the partitions of a tenant's revocations that a poll reads. Performs no I/O.

use std::collections::HashMap;

use wire::revocation::Versions;

/// An unchanged partition is read again, because a core can crash before it updates a version.
const CURRENT_INTERVAL_POLLS: u64 = 150;
/// A read without the owner may lack the latest write. Replicas usually catch up in this many polls.
const CATCH_UP_POLLS: u64 = 3;
/// The interval after that, for as long as the owner is unreachable.
const STALE_INTERVAL_POLLS: u64 = 15;

#[derive(Default)]
pub(super) struct Schedule {
    poll: u64,
    partitions: HashMap<String, Read>,
}

struct Read {
    version: u64,
    /// The poll that first read this version.
    first_poll: u64,
    next_poll: u64,
}

impl Schedule {
    /// Starts a poll, and returns the partitions that it must read.
    pub(super) fn due(&mut self, mut versions: Versions) -> Versions {
        self.poll += 1;
        versions.retain(|name, version| {
            self.read_of(name, *version).is_none_or(|it| it.next_poll <= self.poll)
        });
        versions
    }

    /// Records a successful read.
    pub(super) fn record(&mut self, name: String, version: u64, is_current: bool) {
        let first_poll = self.read_of(&name, version).map_or(self.poll, |it| it.first_poll);
        let interval = if is_current {
            CURRENT_INTERVAL_POLLS
        } else if self.poll < first_poll + CATCH_UP_POLLS {
            1
        } else {
            STALE_INTERVAL_POLLS
        };
        self.partitions.insert(name, Read { version, first_poll, next_poll: self.poll + interval });
    }

    fn read_of(&self, name: &str, version: u64) -> Option<&Read> {
        self.partitions.get(name).filter(|it| it.version == version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the polls that read a partition whose version changes at poll 40.
    fn reads(polls: u64, is_current: bool) -> Vec<u64> {
        let (mut schedule, mut reads) = (Schedule::default(), Vec::new());
        for poll in 0..polls {
            let versions = Versions::from([("7".to_owned(), u64::from(poll >= 40))]);
            for (name, version) in schedule.due(versions) {
                schedule.record(name, version, is_current);
                reads.push(poll);
            }
        }
        reads
    }

    #[test]
    fn a_partition_is_read_after_a_change_and_periodically_without_one() {
        assert_eq!(reads(400, true), [0, 40, 190, 340]);
    }

    #[test]
    fn reads_without_the_owner_slow_down_until_the_next_change() {
        assert_eq!(reads(60, false), [0, 1, 2, 3, 18, 33, 40, 41, 42, 43, 58]);
    }
}
