//! Orders the changes of one conversation at an edge, so that they are delivered by `ver`, without
//! gaps and once each (M6).
//!
//! The cursor drops changes that are not newer than the last one delivered, buffers those that
//! arrive early, and rewinds to the fork point after a fork.

use std::collections::BTreeMap;

use wire::Epoch;

/// Maximum number of changes buffered while waiting for a gap to be filled. Further changes are
/// dropped and requested again along with the gap.
const BUFFERED_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EdgeCursor<T> {
    last: u64,
    /// Epoch of the change `last`, if known.
    epoch: Option<Epoch>,
    buffered: BTreeMap<u64, (Epoch, T)>,
    gap_requested: bool,
}

/// The action to take for a received change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next<T> {
    /// Deliver these in order: the change itself, followed by the buffered changes that were
    /// waiting for it.
    Deliver(Vec<T>),
    /// Deliver the change. It replaces everything delivered from its `ver` on, which was lost with
    /// a region.
    Forked(T),
    /// The change was already delivered.
    Stale,
    /// The change arrived early and is buffered. Request the changes after `after_ver`, unless a
    /// request is already pending.
    Hole {
        /// The last `ver` before the gap.
        after_ver: u64,
        /// False while a request is pending.
        request: bool,
    },
}

impl<T> EdgeCursor<T> {
    /// Creates a cursor positioned after change `last`, whose epoch is `epoch` if known.
    #[must_use]
    pub fn after(last: u64, epoch: Option<Epoch>) -> Self {
        Self { last, epoch, buffered: BTreeMap::new(), gap_requested: false }
    }

    /// Returns the last `ver` delivered, from which to resume watching after a stream failure.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.last
    }

    #[must_use]
    pub fn epoch(&self) -> Option<Epoch> {
        self.epoch
    }

    /// Handles a change from the feed or from the response to a gap request.
    ///
    /// Epochs never decrease as `ver` grows. A change at or before the last one that has a newer
    /// epoch therefore belongs to a different history, which is the valid one.
    pub fn offer(&mut self, ver: u64, epoch: Epoch, change: T) -> Next<T> {
        if ver <= self.last {
            if self.epoch.is_none_or(|last| epoch <= last) {
                return Next::Stale;
            }
            *self = Self::after(ver, Some(epoch));
            return Next::Forked(change);
        }
        if ver > self.last + 1 {
            if self.buffered.len() < BUFFERED_MAX {
                self.buffered.insert(ver, (epoch, change));
            }
            let request = !self.gap_requested;
            self.gap_requested = true;
            return Next::Hole { after_ver: self.last, request };
        }
        (self.last, self.epoch) = (ver, Some(epoch));
        // Epochs never decrease, so buffered changes from an older epoch were lost with a region.
        self.buffered.retain(|_, (buffered_epoch, _)| *buffered_epoch >= epoch);
        let mut deliver = vec![change];
        while let Some((epoch, change)) = self.buffered.remove(&(self.last + 1)) {
            (self.last, self.epoch) = (self.last + 1, Some(epoch));
            deliver.push(change);
        }
        self.buffered = self.buffered.split_off(&(self.last + 1));
        if self.buffered.is_empty() {
            self.gap_requested = false;
        }
        Next::Deliver(deliver)
    }

    /// Handles a gap request that failed or did not fill the gap. If a gap remains, returns the
    /// `ver` after which to request changes next.
    pub fn retry(&mut self) -> Option<u64> {
        self.gap_requested = !self.buffered.is_empty();
        self.gap_requested.then_some(self.last)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const E: Epoch = Epoch(3);

    #[test]
    fn the_next_change_is_delivered_and_duplicates_are_dropped() {
        let mut cursor = EdgeCursor::after(4, None);
        assert_eq!(cursor.offer(5, E, 'a'), Next::Deliver(vec!['a']));
        assert_eq!(cursor.offer(5, E, 'a'), Next::Stale);
        assert_eq!(cursor.offer(2, E, 'x'), Next::Stale);
        assert_eq!(cursor.last(), 5);
    }

    #[test]
    fn a_gap_is_requested_once_and_buffered_changes_are_delivered_in_order() {
        let mut cursor = EdgeCursor::after(0, None);
        assert_eq!(cursor.offer(3, E, 'c'), Next::Hole { after_ver: 0, request: true });
        assert_eq!(cursor.offer(2, E, 'b'), Next::Hole { after_ver: 0, request: false });
        assert_eq!(cursor.retry(), Some(0), "the gap request failed");
        assert_eq!(cursor.offer(1, E, 'a'), Next::Deliver(vec!['a', 'b', 'c']));
        assert_eq!(cursor.retry(), None);
        assert_eq!(cursor.offer(5, E, 'e'), Next::Hole { after_ver: 3, request: true });
    }

    #[test]
    fn the_buffer_of_early_changes_is_bounded() {
        let mut cursor = EdgeCursor::after(0, None);
        for ver in 2..10 * BUFFERED_MAX as u64 {
            cursor.offer(ver, E, ver);
        }
        assert!(cursor.buffered.len() <= BUFFERED_MAX);
    }

    #[test]
    fn a_newer_history_replaces_a_lost_one() {
        let mut cursor = EdgeCursor::after(4, Some(E));
        assert_eq!(cursor.offer(5, E, 'a'), Next::Deliver(vec!['a']));
        assert_eq!(cursor.offer(6, E, 'b'), Next::Deliver(vec!['b']));
        assert_eq!(cursor.offer(8, E, 'd'), Next::Hole { after_ver: 6, request: true });
        assert_eq!(
            cursor.offer(5, Epoch(2), 'x'),
            Next::Stale,
            "an older epoch does not cause a fork"
        );
        assert_eq!(cursor.offer(5, Epoch(4), 'A'), Next::Forked('A'));
        assert_eq!((cursor.last(), cursor.epoch()), (5, Some(Epoch(4))));
        assert_eq!(cursor.offer(6, Epoch(4), 'B'), Next::Deliver(vec!['B']));
        assert_eq!(
            cursor.offer(7, Epoch(4), 'C'),
            Next::Deliver(vec!['C']),
            "the buffered change belongs to the lost history"
        );
        let mut unknown = EdgeCursor::after(4, None);
        assert_eq!(
            unknown.offer(4, Epoch(9), 'x'),
            Next::Stale,
            "a cursor without a known epoch treats the change as a duplicate"
        );
    }

    #[test]
    fn buffered_changes_of_a_lost_history_are_dropped() {
        let mut cursor = EdgeCursor::after(4, Some(E));
        assert_eq!(cursor.offer(6, E, 'b'), Next::Hole { after_ver: 4, request: true });
        assert_eq!(cursor.offer(5, Epoch(4), 'A'), Next::Deliver(vec!['A']));
        assert_eq!(cursor.offer(6, Epoch(4), 'B'), Next::Deliver(vec!['B']));
    }

    proptest! {
        #[test]
        fn changes_arriving_in_any_order_are_delivered_once_in_order(
            arrivals in Just((1..=40u64).flat_map(|ver| [ver, ver]).collect::<Vec<_>>()).prop_shuffle()
        ) {
            let mut cursor = EdgeCursor::after(0, None);
            let mut delivered = Vec::new();
            for ver in arrivals {
                if let Next::Deliver(batch) = cursor.offer(ver, E, ver) {
                    delivered.extend(batch);
                }
            }
            prop_assert_eq!(delivered, (1..=40).collect::<Vec<_>>());
        }
    }
}
