//! Decides how long the committer waits for more writes before it syncs a batch.
//!
//! The appenders that the last batch woke are likely to append again immediately. If syncs are
//! slow, the first of them would get a sync of its own, and all others would have to wait for it.
//! The committer therefore waits until about as many writes have arrived as the last batch
//! completed, but no longer than a quarter of the sync time or the configured maximum. A single
//! appender never waits, because its batch completed only one write.

use std::time::{Duration, Instant};

/// Shorter waits are skipped, because the scheduler's latency exceeds them.
const WAIT_MIN: Duration = Duration::from_micros(40);

#[derive(Debug)]
pub(super) struct Linger {
    wait_max: Duration,
    /// Moving average of the duration of a synced commit.
    sync_average: Duration,
    /// Number of waiters that the last batch woke.
    woken: usize,
}

impl Linger {
    pub(super) fn new(wait_max: Duration) -> Self {
        Self { wait_max, sync_average: Duration::ZERO, woken: 0 }
    }

    /// Returns the deadline for a batch that began at `started` and holds `waiting` writes, or
    /// `None` to commit now.
    pub(super) fn deadline(&self, started: Instant, waiting: usize) -> Option<Instant> {
        let budget = self.wait_max.min(self.sync_average / 4);
        (waiting < self.woken && budget >= WAIT_MIN).then(|| started + budget)
    }

    /// Records the duration of a synced commit and the number of waiters it woke.
    pub(super) fn record(&mut self, elapsed: Duration, woken: usize) {
        self.sync_average = (self.sync_average * 7 + elapsed) / 8;
        self.woken = woken;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_appender_never_waits_and_many_wait_at_most_a_quarter_of_a_sync() {
        let now = Instant::now();
        let mut linger = Linger::new(Duration::from_micros(300));
        assert_eq!(linger.deadline(now, 1), None);
        for _ in 0..100 {
            linger.record(Duration::from_millis(1), 1);
        }
        assert_eq!(linger.deadline(now, 1), None);
        linger.record(Duration::from_millis(1), 60);
        let deadline = linger.deadline(now, 3).unwrap();
        assert!(deadline - now <= Duration::from_micros(250));
        assert_eq!(linger.deadline(now, 60), None);
    }

    #[test]
    fn a_fast_disk_disables_the_wait() {
        let mut linger = Linger::new(Duration::from_micros(300));
        for _ in 0..100 {
            linger.record(Duration::from_micros(90), 60);
        }
        assert_eq!(linger.deadline(Instant::now(), 1), None);
    }
}
