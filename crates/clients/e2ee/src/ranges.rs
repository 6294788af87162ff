//! A bounded set of `seq`s.

use serde::{Deserialize, Serialize};

const RANGES_MAX: usize = 32;

/// Sorted, disjoint and inclusive ranges. When there are too many, the two closest are merged, so
/// the set can gain members but never loses one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Ranges(pub(crate) Vec<(u64, u64)>);

impl Ranges {
    pub(crate) fn covers(&self, from: u64, to: u64) -> bool {
        self.0.iter().any(|&(start, end)| start <= from && to <= end)
    }

    /// Returns whether the next change could add members by merging ranges.
    pub(crate) fn is_full(&self) -> bool {
        self.0.len() >= RANGES_MAX
    }

    pub(crate) fn insert(&mut self, mut from: u64, mut to: u64) {
        if from > to {
            return;
        }
        self.0.retain(|&(start, end)| {
            let is_apart = end.saturating_add(1) < from || to.saturating_add(1) < start;
            if !is_apart {
                (from, to) = (from.min(start), to.max(end));
            }
            is_apart
        });
        self.0.insert(self.0.partition_point(|range| range.0 < from), (from, to));
        self.limit();
    }

    pub(crate) fn remove(&mut self, from: u64, to: u64) {
        let remains = |&(start, end): &(u64, u64)| {
            let before = (start < from).then(|| (start, end.min(from - 1)));
            let after = (end > to).then(|| (start.max(to + 1), end));
            before.into_iter().chain(after)
        };
        self.0 = self.0.iter().flat_map(remains).collect();
        self.limit();
    }

    fn limit(&mut self) {
        let gap_before = |at: &usize| self.0[*at].0.saturating_sub(self.0[at - 1].1);
        if self.0.len() > RANGES_MAX
            && let Some(at) = (1..self.0.len()).min_by_key(gap_before)
        {
            self.0[at - 1].1 = self.0.remove(at).1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_merge_and_split_and_a_full_set_loses_no_member() {
        let mut ranges = Ranges::default();
        [(7, 9), (1, 3), (4, 6), (12, 11)]
            .into_iter()
            .for_each(|(from, to)| ranges.insert(from, to));
        ranges.remove(5, 5);
        assert_eq!(ranges.0, [(1, 4), (6, 9)]);
        (4..100).for_each(|n| ranges.insert(n * n, n * n));
        assert_eq!(ranges.0.len(), RANGES_MAX);
        assert!((1..100).all(|n| ranges.0.iter().any(|it| (it.0..=it.1).contains(&(n * n)))));
    }
}
