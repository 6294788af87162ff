//! The cursor of a feed consumer, which decides which log rows the consumer may process (R6).
//!
//! A consumer reads the log from its cursor and passes the rows to [`Consumer::consume`]. A row is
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

/// The rows accepted by [`Consumer::consume`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumedBatch<'a> {
    /// Rows to process, in order.
    pub rows: Vec<&'a LogRow>,
    /// The reason why no further rows were accepted.
    pub status: ConsumeStatus,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ConsumeStatus {
    /// All committed rows have been consumed.
    CaughtUp,
    /// The page is exhausted. Continue reading from [`Consumer::next_slot`].
    ReadMore,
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
    /// epoch). `is_end` is true if the log has no further rows.
    pub fn consume<'a>(
        &mut self,
        rows: &'a [LogRow],
        is_end: bool,
        starts: &Starts,
        committed: Position,
    ) -> ConsumedBatch<'a> {
        let last_epoch = starts.last().map_or(Epoch(0), |(epoch, _)| epoch);
        if committed.epoch > last_epoch {
            return ConsumedBatch {
                rows: Vec::new(),
                status: ConsumeStatus::StaleStarts(committed.epoch),
            };
        }
        self.rewind(starts);
        let limit = starts.bound(committed);
        let mut accepted = Vec::new();
        for row in rows {
            let Position { epoch, slot } = row.at;
            if slot > self.next.slot || slot >= limit {
                break;
            }
            if slot == self.next.slot && starts.owns(row.at) && epoch <= committed.epoch {
                self.next = Position { epoch, slot: slot.next() };
                accepted.push(row);
            }
        }
        let status = if self.next.slot >= limit {
            ConsumeStatus::CaughtUp
        } else if is_end || rows.last().is_some_and(|row| row.at.slot > self.next.slot) {
            ConsumeStatus::Hole(self.next.slot)
        } else {
            ConsumeStatus::ReadMore
        };
        ConsumedBatch { rows: accepted, status }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn at(epoch: u64, slot: u64) -> Position {
        Position { epoch: Epoch(epoch), slot: Slot(slot) }
    }

    fn rows(pairs: &[(u64, u64)]) -> Vec<LogRow> {
        pairs
            .iter()
            .map(|&(epoch, slot)| LogRow { at: at(epoch, slot), frame: Bytes::new() })
            .collect()
    }

    fn starts(pairs: &[(u64, u64)]) -> Starts {
        pairs.iter().map(|&(epoch, start)| (Epoch(epoch), Slot(start))).collect()
    }

    fn positions(batch: &ConsumedBatch<'_>) -> Vec<(u64, u64)> {
        batch.rows.iter().map(|row| (row.at.epoch.0, row.at.slot.0)).collect()
    }

    #[test]
    fn rows_at_or_past_the_committed_mark_are_not_consumed() {
        let mut consumer = Consumer::new(None);
        let rows = rows(&[(1, 0), (1, 1), (1, 2)]);
        let batch = consumer.consume(&rows, true, &starts(&[(1, 0)]), at(1, 2));
        assert_eq!(
            (positions(&batch), batch.status),
            (vec![(1, 0), (1, 1)], ConsumeStatus::CaughtUp)
        );
        assert_eq!(consumer.cursor(), at(1, 2));
        let batch = consumer.consume(&rows[2..], true, &starts(&[(1, 0)]), at(1, 3));
        assert_eq!((positions(&batch), batch.status), (vec![(1, 2)], ConsumeStatus::CaughtUp));
    }

    #[test]
    fn void_rows_are_skipped() {
        let mut consumer = Consumer::new(None);
        let rows = rows(&[(1, 0), (1, 1), (2, 1), (1, 2), (2, 2)]);
        let batch = consumer.consume(&rows, true, &starts(&[(1, 0), (2, 1)]), at(2, 3));
        assert_eq!(positions(&batch), [(1, 0), (2, 1), (2, 2)]);
        assert_eq!(batch.status, ConsumeStatus::CaughtUp);
    }

    #[test]
    fn a_missing_committed_row_is_a_hole_and_not_the_end() {
        let starts = starts(&[(1, 0)]);
        let mut consumer = Consumer::new(None);
        let gap = rows(&[(1, 0), (1, 2)]);
        let batch = consumer.consume(&gap, false, &starts, at(1, 3));
        assert_eq!((positions(&batch), batch.status), (vec![(1, 0)], ConsumeStatus::Hole(Slot(1))));
        assert_eq!(
            consumer.consume(&[], true, &starts, at(1, 3)).status,
            ConsumeStatus::Hole(Slot(1))
        );
        let page = rows(&[(1, 1)]);
        assert_eq!(
            consumer.consume(&page, false, &starts, at(1, 3)).status,
            ConsumeStatus::ReadMore
        );
        assert_eq!(consumer.next_slot(), Slot(2));
    }

    #[test]
    fn a_mark_from_an_unknown_epoch_requires_reloading_the_lease() {
        let mut consumer = Consumer::new(None);
        let rows = rows(&[(1, 0)]);
        let batch = consumer.consume(&rows, true, &starts(&[(1, 0)]), at(2, 1));
        assert_eq!((batch.rows.len(), batch.status), (0, ConsumeStatus::StaleStarts(Epoch(2))));
        assert_eq!(
            consumer.consume(&rows, true, &starts(&[]), Position::default()).status,
            ConsumeStatus::CaughtUp
        );
    }

    #[test]
    fn a_cursor_whose_epoch_lost_its_slots_rewinds_to_the_fork() {
        let mut consumer = Consumer::new(Some(at(2, 9)));
        let forked = starts(&[(1, 0), (2, 3), (3, 5)]);
        let old_mark = rows(&[(3, 5)]);
        // The old progress mark is at slot 9, but its term was truncated at slot 5. It does not
        // commit any row of epoch 3.
        let batch = consumer.consume(&old_mark, true, &forked, at(2, 9));
        assert_eq!((batch.rows.len(), batch.status), (0, ConsumeStatus::CaughtUp));
        assert_eq!(consumer.cursor(), at(2, 5));
        let batch = consumer.consume(&old_mark, true, &forked, at(3, 6));
        assert_eq!(positions(&batch), [(3, 5)]);
        assert!(!consumer.rewind(&forked), "once");
    }

    #[test]
    fn an_ordinary_takeover_rewinds_nothing() {
        let mut consumer = Consumer::new(Some(at(1, 4)));
        assert!(!consumer.rewind(&starts(&[(1, 0), (2, 4), (3, 7)])));
    }
}
