//! Decides when a request is also sent to a second coordinator.
//!
//! The delay follows the shortest recent latency, which is the round trip to the quorum. A mean or
//! a percentile would also rise with the requests that an unresponsive coordinator has delayed.

use std::time::Duration;

use parking_lot::Mutex;
use scylla::policies::speculative_execution::{Context, SpeculativeExecutionPolicy};
use tokio::time::Instant;

pub(super) const DELAY_MIN: Duration = Duration::from_millis(150);
/// Leaves the second coordinator the servers' 2 s before the request times out.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// A longer round trip takes effect within two windows, which is about the time needed to detect
/// the loss of the nearest region.
const WINDOW: Duration = Duration::from_millis(750);

/// The speculative execution policy of one set of replicas.
#[derive(Debug, Default)]
pub(super) struct Speculation(Mutex<Option<Minima>>);

/// The shortest latencies of the last two windows that had a response.
#[derive(Debug)]
struct Minima {
    previous: Duration,
    current: Duration,
    current_since: Instant,
}

impl Speculation {
    /// Records that a request that was sent at `started` has just succeeded.
    pub(super) fn record(&self, started: Instant) {
        let now = Instant::now();
        let latency = now - started;
        let after = |previous| Minima { previous, current: latency, current_since: now };
        let mut minima = self.0.lock();
        let minima = minima.get_or_insert(after(latency));
        if now - minima.current_since >= WINDOW {
            *minima = after(minima.current);
        }
        minima.current = minima.current.min(latency);
    }

    /// Returns the shortest recent latency, or zero before the first response.
    pub(super) fn round_trip(&self) -> Duration {
        self.0.lock().as_ref().map_or(Duration::ZERO, |it| it.previous.min(it.current))
    }

    fn delay(&self) -> Duration {
        (self.round_trip() * 3 / 2).clamp(DELAY_MIN, DELAY_MAX)
    }
}

impl SpeculativeExecutionPolicy for Speculation {
    fn max_retry_count(&self, _: &Context) -> usize {
        1
    }

    fn retry_interval(&self, _: &Context) -> Duration {
        self.delay()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_delay_follows_the_round_trip_and_ignores_slow_requests() {
        let speculation = Speculation::default();
        let delay_after = async |latencies_ms: &[u64]| {
            for &ms in latencies_ms {
                let started = Instant::now();
                tokio::time::advance(Duration::from_millis(ms)).await;
                speculation.record(started);
            }
            speculation.delay().as_millis()
        };
        assert_eq!(delay_after(&[]).await, 150);
        assert_eq!(delay_after(&[68; 30]).await, 150);
        assert_eq!(delay_after(&[190; 8]).await, 285, "the nearest region is lost");
        assert_eq!(delay_after(&[190, 475].repeat(9)).await, 285, "a coordinator has stalled");
        assert_eq!(delay_after(&[1_900; 2]).await, 1_000);
        assert_eq!(delay_after(&[68]).await, 150);
    }
}
