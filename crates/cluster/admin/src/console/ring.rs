//! A ring buffer whose entries are numbered from 1, so that a reader can resume where it stopped.

use std::collections::VecDeque;

/// Holds up to `MAX` entries. When full, it drops the oldest entry.
pub(super) struct Ring<T, const MAX: usize> {
    entries: VecDeque<T>,
    dropped: u64,
}

impl<T, const MAX: usize> Default for Ring<T, MAX> {
    fn default() -> Self {
        Self { entries: VecDeque::new(), dropped: 0 }
    }
}

impl<T: Clone, const MAX: usize> Ring<T, MAX> {
    pub(super) fn push(&mut self, entry: T) {
        if self.entries.len() == MAX {
            self.entries.pop_front();
            self.dropped += 1;
        }
        self.entries.push_back(entry);
    }

    /// Returns up to `limit` entries after `number`, and the number to pass to the next call.
    pub(super) fn after(&self, number: u64, limit: usize) -> (Vec<T>, u64) {
        let skip = number.saturating_sub(self.dropped).min(self.entries.len() as u64);
        let page: Vec<T> = self.entries.range(skip as usize..).take(limit).cloned().collect();
        let last = self.dropped + skip + page.len() as u64;
        (page, last)
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &T> {
        self.entries.iter()
    }

    /// Returns the entry that is `offset` positions before the newest.
    pub(super) fn nth_newest(&mut self, offset: usize) -> Option<&mut T> {
        self.entries.iter_mut().nth_back(offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lagging_reader_resumes_at_the_oldest_entry() {
        let mut ring = Ring::<u64, 3>::default();
        (1..=5).for_each(|n| ring.push(n));
        assert_eq!(ring.after(1, 2), (vec![3, 4], 4));
        assert_eq!(ring.after(4, 2), (vec![5], 5));
        assert_eq!(ring.after(u64::MAX, 2), (vec![], 5));
    }
}
