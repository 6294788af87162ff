//! Interrupt coalescing for tasks: handle each event at once while events are rare, and in periodic
//! batches while they are frequent. A leaky bucket measures the rate.

use std::time::Duration;

use tokio::time::Instant;

/// The rate above which the bucket fills, in events per interval.
const EVENTS_PER_INTERVAL: u32 = 2;
/// The level above which batching starts.
const BURST: u32 = 32;
/// The capacity of the bucket. Batching ends at most four intervals after the last event.
const LEVEL_MAX: u32 = BURST + 4 * EVENTS_PER_INTERVAL;

/// Decides whether a task should wait for its next event or for its next batch.
#[derive(Debug)]
pub struct Batching {
    origin: Instant,
    interval: Duration,
    /// The time at which the bucket will be empty.
    empty_at: Instant,
}

impl Batching {
    /// Batches are due at multiples of `interval` after `origin`, so that tasks can share wake-ups.
    #[must_use]
    pub fn new(origin: Instant, interval: Duration) -> Self {
        Self { origin, interval, empty_at: origin }
    }

    /// Counts an event.
    pub fn record(&mut self) {
        let now = Instant::now();
        let raised = self.empty_at.max(now) + self.time_to_drain(1);
        self.empty_at = raised.min(now + self.time_to_drain(LEVEL_MAX));
    }

    /// Returns whether events are frequent enough for batches.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.empty_at > Instant::now() + self.time_to_drain(BURST)
    }

    /// Waits until the next batch is due, which takes at most one interval. Cancel safe.
    pub async fn tick(&self) {
        let passed_ns = self.origin.elapsed().as_nanos() % self.interval.as_nanos();
        tokio::time::sleep(self.interval - Duration::from_nanos(passed_ns as u64)).await;
    }

    fn time_to_drain(&self, events: u32) -> Duration {
        self.interval * events / EVENTS_PER_INTERVAL
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_sustained_rate_is_batched() {
        let mut batching = Batching::new(Instant::now(), Duration::from_millis(10));
        for (events, intervals, is_active) in
            [(2, 100, false), (BURST, 1, false), (3, 100, true), (1_000, 1, true), (0, 4, false)]
        {
            for _ in 0..intervals {
                batching.tick().await;
                (0..events).for_each(|_| batching.record());
            }
            assert_eq!(batching.is_active(), is_active, "{events} events per interval");
        }
    }
}
