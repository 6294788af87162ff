//! [SplitMix64](https://prng.di.unimi.it/splitmix64.c), and the counters of a random run.

use std::collections::BTreeMap;
use std::ops::Range;

pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) as usize % bound
    }

    pub(crate) fn one_in(&mut self, times: usize) -> bool {
        self.below(times) == 0
    }

    pub(crate) fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    pub(crate) fn split(&mut self) -> Self {
        Self(self.below(usize::MAX) as u64)
    }
}

/// Returns consecutive seeds, starting at `HEARTH_SEED` or 1.
pub(crate) fn seeds(count: u64) -> Range<u64> {
    let first = std::env::var("HEARTH_SEED").map_or(1, |seed| seed.parse().unwrap());
    first..first + count
}

/// Counts what happened, so that a run cannot pass by doing nothing.
#[derive(Debug, Default)]
pub(crate) struct Counts(BTreeMap<String, usize>);

impl Counts {
    pub(crate) fn add(&mut self, name: &str) {
        *self.0.entry(name.to_owned()).or_default() += 1;
    }

    pub(crate) fn of(&self, name: &str) -> usize {
        self.0.get(name).copied().unwrap_or_default()
    }
}
