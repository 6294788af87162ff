//! A duration histogram with the same buckets on all nodes, so that mesh-wide quantiles can be
//! computed from summed counts instead of by averaging quantiles.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};

use serde::{Deserialize, Serialize};

/// Number of buckets per doubling. The midpoint of a bucket is within 9 % of every value in it.
const PER_OCTAVE: f64 = 4.0;
/// Lower bound of the first bucket, which also counts all shorter durations.
const SHORTEST_US: f64 = 100.0;
/// Number of buckets. They extend to 100 s, and the last one also counts all longer durations.
const BUCKETS: usize = 80;

/// A histogram that records durations without locking.
pub(super) struct AtomicHistogram {
    counts: [AtomicU32; BUCKETS],
    max_us: AtomicU64,
}

impl Default for AtomicHistogram {
    fn default() -> Self {
        Self { counts: [const { AtomicU32::new(0) }; BUCKETS], max_us: AtomicU64::new(0) }
    }
}

impl AtomicHistogram {
    pub(super) fn record(&self, seconds: f64) {
        let us = seconds * 1e6;
        let bucket = ((us / SHORTEST_US).log2() * PER_OCTAVE) as usize;
        self.counts[bucket.min(BUCKETS - 1)].fetch_add(1, Relaxed);
        self.max_us.fetch_max(us as u64, Relaxed);
    }

    /// Returns the recorded durations and resets the histogram.
    pub(super) fn take(&self) -> Histogram {
        let counts = (0..).zip(self.counts.iter().map(|count| count.swap(0, Relaxed)));
        let buckets = counts.filter(|(_, count)| *count > 0).collect();
        Histogram { buckets, max_us: self.max_us.swap(0, Relaxed) }
    }
}

/// A sparse histogram: the non-empty buckets in ascending order, with their counts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Histogram {
    buckets: Vec<(u8, u32)>,
    max_us: u64,
}

/// The median and the 99th percentile, in milliseconds.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Quantiles {
    pub(super) p50: f64,
    pub(super) p99: f64,
}

impl Histogram {
    /// Merges `other` into this histogram. It may come from a peer, so its bucket order and indices
    /// are not trusted.
    pub(super) fn add(&mut self, other: &Self) {
        self.max_us = self.max_us.max(other.max_us);
        for &(bucket, count) in other.buckets.iter().filter(|(n, _)| usize::from(*n) < BUCKETS) {
            match self.buckets.binary_search_by_key(&bucket, |(bucket, _)| *bucket) {
                Ok(index) => self.buckets[index].1 = self.buckets[index].1.saturating_add(count),
                Err(index) => self.buckets.insert(index, (bucket, count)),
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.buckets.is_empty()
    }

    pub(super) fn count(&self) -> u64 {
        self.buckets.iter().map(|(_, count)| u64::from(*count)).sum()
    }

    pub(super) fn max_ms(&self) -> u64 {
        self.max_us / 1_000
    }

    /// Returns `None` if the histogram is empty.
    pub(super) fn quantiles(&self) -> Option<Quantiles> {
        Some(Quantiles { p50: self.percentile_ms(50)?, p99: self.percentile_ms(99)? })
    }

    fn percentile_ms(&self, percent: u64) -> Option<f64> {
        let rank = (self.count() * percent).div_ceil(100);
        let mut seen = 0;
        let (bucket, _) = self.buckets.iter().find(|(_, count)| {
            seen += u64::from(*count);
            seen >= rank
        })?;
        let middle_us = SHORTEST_US * ((f64::from(*bucket) + 0.5) / PER_OCTAVE).exp2();
        Some(middle_us.min(self.max_us as f64).round() / 1e3)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_histograms_give_the_quantiles_of_all_values() {
        let (node, mut sum) = (AtomicHistogram::default(), Histogram::default());
        for range in [901..=1_000, 1..=900] {
            range.for_each(|ms| node.record(f64::from(ms) / 1e3));
            sum.add(&node.take());
        }
        let Quantiles { p50, p99 } = sum.quantiles().unwrap();
        assert!((p50 / 500.0 - 1.0).abs() < 0.1 && (p99 / 990.0 - 1.0).abs() < 0.1, "{p50} {p99}");
        assert_eq!((sum.count(), sum.max_ms()), (1_000, 1_000));
        assert!(node.take().quantiles().is_none());
    }
}
