//! The cursor of a feed consumer, which decides which log rows the consumer may process (R6).
//!
//! A consumer reads the log from its cursor and passes the rows to [`Consumer::take`]. A row is
//! accepted if and only if its slot is before the committed mark, its epoch owns the slot, and its
//! epoch is not newer than the mark's. Delivery is at least once, because the cursor is stored
//! after the rows are processed.

use wire::{Epoch, Position, Slot};

use crate::log::LogRow;
use crate::shard::Starts;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Consumer {
    /// The next slot to read, and the epoch of the preceding row.
    next: Position,
}

/// The rows accepted by [`Consumer::take`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumedBatch<'a> {
    /// Rows to process, in order.
    pub rows: Vec<&'a LogRow>,
    /// The reason why no further rows were accepted.
    pub then: ConsumeStatus,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ConsumeStatus {
    /// All committed rows have been consumed.
    CaughtUp,
    /// The page is exhausted. Continue reading from [`Consumer::next_slot`].
    ReadOn,
    /// A committed row is missing from the page. Read again with a larger quorum.
    Hole(Slot),
    /// The committed mark has an epoch that is not in the given epoch starts. Reload the lease with
    /// a serial read.
    StaleStarts(Epoch),
}

impl Consumer {
    /// Creates a consumer that starts at a stored cursor, or at the beginning of the log.
    #[must_use]
    pub fn new(cursor: Option<Position>) -> Self {
        Self { next: cursor.unwrap_or_default() }
    }

    /// Returns the cursor to store once all rows accepted so far have been processed.
    #[must_use]
    pub fn cursor(&self) -> Position {
        self.next
    }

    #[must_use]
    pub fn next_slot(&self) -> Slot {
        self.next.slot
    }

    /// Rewinds to the fork point if the epoch that this cursor followed has lost its slots. Returns
    /// whether the cursor moved.
    pub fn rewind(&mut self, starts: &Starts) -> bool {
        let bound = starts.bound(self.next);
        let lost = bound < self.next.slot;
        if lost {
            let before = bound.0.checked_sub(1).and_then(|slot| starts.owner_of(Slot(slot)));
            self.next = Position { epoch: before.unwrap_or_default(), slot: bound };
        }
        lost
    }

    /// Accepts the valid committed rows in `rows` and advances the cursor past them.
    ///
    /// `rows` must start at [`Consumer::next_slot`], include all epochs, and be ordered by (slot,
    /// epoch). `end` is true if the log has no further rows.
    pub fn take<'a>(
        &mut self,
        rows: &'a [LogRow],
        end: bool,
        starts: &Starts,
        committed: Position,
    ) -> ConsumedBatch<'a> {
        let known = starts.last().map_or(Epoch(0), |(epoch, _)| epoch);
        if committed.epoch > known {
            return ConsumedBatch {
                rows: Vec::new(),
                then: ConsumeStatus::StaleStarts(committed.epoch),
            };
        }
        self.rewind(starts);
        let limit = starts.bound(committed);
        let mut taken = Vec::new();
        for row in rows {
            let Position { epoch, slot } = row.at;
            if slot > self.next.slot || slot >= limit {
                break;
            }
            if slot == self.next.slot && starts.owns(row.at) && epoch <= committed.epoch {
                self.next = Position { epoch, slot: slot.next() };
                taken.push(row);
            }
        }
        let then = if self.next.slot >= limit {
            ConsumeStatus::CaughtUp
        } else if end || rows.last().is_some_and(|row| row.at.slot > self.next.slot) {
            ConsumeStatus::Hole(self.next.slot)
        } else {
            ConsumeStatus::ReadOn
        };
        ConsumedBatch { rows: taken, then }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn at(epoch: u64, slot: u64) -> Position {
        Position { epoch: Epoch(epoch), slot: Slot(slot) }
    }

    fn rows(of: &[(u64, u64)]) -> Vec<LogRow> {
        of.iter()
            .map(|&(epoch, slot)| LogRow { at: at(epoch, slot), frame: Bytes::new() })
            .collect()
    }

    fn starts(of: &[(u64, u64)]) -> Starts {
        of.iter().map(|&(epoch, start)| (Epoch(epoch), Slot(start))).collect()
    }

    fn places(taken: &ConsumedBatch<'_>) -> Vec<(u64, u64)> {
        taken.rows.iter().map(|row| (row.at.epoch.0, row.at.slot.0)).collect()
    }

    #[test]
    fn rows_at_or_past_the_committed_mark_are_not_consumed() {
        let mut consumer = Consumer::new(None);
        let rows = rows(&[(1, 0), (1, 1), (1, 2)]);
        let taken = consumer.take(&rows, true, &starts(&[(1, 0)]), at(1, 2));
        assert_eq!((places(&taken), taken.then), (vec![(1, 0), (1, 1)], ConsumeStatus::CaughtUp));
        assert_eq!(consumer.cursor(), at(1, 2));
        let taken = consumer.take(&rows[2..], true, &starts(&[(1, 0)]), at(1, 3));
        assert_eq!((places(&taken), taken.then), (vec![(1, 2)], ConsumeStatus::CaughtUp));
    }

    #[test]
    fn void_rows_are_skipped() {
        let mut consumer = Consumer::new(None);
        let rows = rows(&[(1, 0), (1, 1), (2, 1), (1, 2), (2, 2)]);
        let taken = consumer.take(&rows, true, &starts(&[(1, 0), (2, 1)]), at(2, 3));
        assert_eq!(places(&taken), [(1, 0), (2, 1), (2, 2)]);
        assert_eq!(taken.then, ConsumeStatus::CaughtUp);
    }

    #[test]
    fn a_missing_committed_row_is_a_hole_and_not_the_end() {
        let starts = starts(&[(1, 0)]);
        let mut consumer = Consumer::new(None);
        let gap = rows(&[(1, 0), (1, 2)]);
        let taken = consumer.take(&gap, false, &starts, at(1, 3));
        assert_eq!((places(&taken), taken.then), (vec![(1, 0)], ConsumeStatus::Hole(Slot(1))));
        assert_eq!(consumer.take(&[], true, &starts, at(1, 3)).then, ConsumeStatus::Hole(Slot(1)));
        let page = rows(&[(1, 1)]);
        assert_eq!(consumer.take(&page, false, &starts, at(1, 3)).then, ConsumeStatus::ReadOn);
        assert_eq!(consumer.next_slot(), Slot(2));
    }

    #[test]
    fn a_mark_from_an_unknown_epoch_requires_reloading_the_lease() {
        let mut consumer = Consumer::new(None);
        let rows = rows(&[(1, 0)]);
        let taken = consumer.take(&rows, true, &starts(&[(1, 0)]), at(2, 1));
        assert_eq!((taken.rows.len(), taken.then), (0, ConsumeStatus::StaleStarts(Epoch(2))));
        assert_eq!(
            consumer.take(&rows, true, &starts(&[]), Position::default()).then,
            ConsumeStatus::CaughtUp
        );
    }

    #[test]
    fn a_cursor_whose_epoch_lost_its_slots_rewinds_to_the_fork() {
        let mut consumer = Consumer::new(Some(at(2, 9)));
        let forked = starts(&[(1, 0), (2, 3), (3, 5)]);
        let old_mark = rows(&[(3, 5)]);
        // The old mark is at slot 9, but its term was truncated at slot 5. It does not commit any
        // row of epoch 3.
        let taken = consumer.take(&old_mark, true, &forked, at(2, 9));
        assert_eq!((taken.rows.len(), taken.then), (0, ConsumeStatus::CaughtUp));
        assert_eq!(consumer.cursor(), at(2, 5));
        let taken = consumer.take(&old_mark, true, &forked, at(3, 6));
        assert_eq!(places(&taken), [(3, 5)]);
        assert!(!consumer.rewind(&forked), "once");
    }

    #[test]
    fn an_ordinary_takeover_rewinds_nothing() {
        let mut consumer = Consumer::new(Some(at(1, 4)));
        assert!(!consumer.rewind(&starts(&[(1, 0), (2, 4), (3, 7)])));
    }
}
