//! Accumulates log rows page by page, from a given slot up to the first gap.

use wire::Slot;

use super::starts::Starts;
use crate::log::LogRow;

/// Initial page size in rows. It grows only if a single slot has more rows than fit in a page.
pub(super) const TAIL_PAGE_ROWS: usize = 512;

/// The contiguous valid rows read so far.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Tail {
    from: Slot,
    rows: Vec<LogRow>,
    limit: usize,
}

impl Tail {
    pub(super) fn new(from: Slot) -> Self {
        Self { from, rows: Vec::new(), limit: TAIL_PAGE_ROWS }
    }

    /// Returns the first slot of the tail.
    pub(super) fn from(&self) -> Slot {
        self.from
    }

    /// Returns the slot after the last row, at which the next read starts.
    pub(super) fn end(&self) -> Slot {
        self.rows.last().map_or(self.from, |row| row.at.slot.next())
    }

    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    pub(super) fn rows(&self) -> &[LogRow] {
        &self.rows
    }

    pub(super) fn into_rows(self) -> Vec<LogRow> {
        self.rows
    }

    /// Drops the rows from `end` on.
    pub(super) fn truncate(&mut self, end: Slot) {
        self.rows.retain(|row| row.at.slot < end);
    }

    /// Appends the rows of `page` that continue the tail and are valid according to `starts`.
    /// Returns whether a later page may contain more.
    pub(super) fn extend(&mut self, page: Vec<LogRow>, starts: &Starts) -> bool {
        let full = page.len() >= self.limit;
        let last = page.last().map(|row| row.at.slot);
        let before = self.end();
        for row in page {
            if row.at.slot == self.end() && starts.owns(row.at) {
                self.rows.push(row);
            }
        }
        // A full page may end partway through the rows of its last slot, so only a gap before that
        // slot is conclusive.
        let more = full && last.is_some_and(|last| last <= self.end());
        if more && self.end() == before {
            self.limit *= 2;
        }
        more
    }
}
