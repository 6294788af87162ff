//! A limit on concurrent requests that shrinks only while most of them time out.
//!
//! A start or a failure makes the cores claim hundreds of shards at once. Slow servers would time
//! out all of those Paxos rounds, and then all of their retries, so that no claim would ever
//! finish. The latency of a success is ignored, because it does not tell overload from distance.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{AcquireError, Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// The servers' shortest timeout. An earlier failure is no sign of overload.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Starts fully open. Each timeout removes a permit, and each success restores one.
pub(super) struct Window {
    permits: Semaphore,
    removed: Mutex<usize>,
    removed_max: usize,
}

/// A place in the window. Dropping it, as a cancelled request does, leaves the size unchanged.
pub(super) struct WindowPermit<'a> {
    window: &'a Window,
    started: Instant,
    permit: SemaphorePermit<'a>,
}

impl Window {
    pub(super) fn new(size_min: usize, size_max: usize) -> Self {
        Self {
            permits: Semaphore::new(size_max),
            removed: Mutex::new(0),
            removed_max: size_max.saturating_sub(size_min),
        }
    }

    /// Waits in order of arrival. Cancel safe.
    pub(super) async fn acquire(&self) -> Result<WindowPermit<'_>, AcquireError> {
        let permit = self.permits.acquire().await?;
        Ok(WindowPermit { window: self, started: Instant::now(), permit })
    }

    pub(super) fn available(&self) -> usize {
        self.permits.available_permits()
    }

    pub(super) fn close(&self) {
        self.permits.close();
    }
}

impl WindowPermit<'_> {
    pub(super) fn finish(self, is_success: bool) {
        let Self { window, started, permit } = self;
        let mut removed = window.removed.lock();
        if is_success && *removed > 0 {
            *removed -= 1;
            window.permits.add_permits(1);
        } else if !is_success && *removed < window.removed_max && started.elapsed() >= TIMEOUT_MIN {
            *removed += 1;
            permit.forget();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::future::join_all;

    use super::*;

    const TIMEOUT_MS: u64 = 2_000;

    /// Makes concurrent requests, whose latency depends on the number in flight. Returns the number
    /// of successes, and the highest number in flight.
    async fn run(window: &Window, requests: u64, latency_ms: impl Fn(u64) -> u64) -> (u64, u64) {
        let (in_flight, peak) = (Cell::new(0), Cell::new(0));
        let request = async |_| {
            let permit = window.acquire().await.unwrap();
            in_flight.set(in_flight.get() + 1);
            peak.set(peak.get().max(in_flight.get()));
            tokio::time::sleep(Duration::from_millis(1)).await;
            let latency_ms = latency_ms(in_flight.get());
            tokio::time::sleep(Duration::from_millis(latency_ms.min(TIMEOUT_MS))).await;
            in_flight.set(in_flight.get() - 1);
            permit.finish(latency_ms < TIMEOUT_MS);
            u64::from(latency_ms < TIMEOUT_MS)
        };
        (join_all((0..requests).map(request)).await.into_iter().sum(), peak.get())
    }

    #[tokio::test(start_paused = true)]
    async fn no_claim_waits_in_a_failover_between_distant_regions() {
        for latency_ms in [760, 1_500] {
            let window = Window::new(8, 1_024);
            // These were sent to the lost datacenter.
            run(&window, 384, |_| TIMEOUT_MS).await;
            assert_eq!(run(&window, 384, |_| latency_ms).await, (384, 384));
            assert_eq!(window.available(), 1_024);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_succeed_on_overloaded_servers_and_the_window_reopens() {
        let overloaded = |in_flight| in_flight * 100;
        let (fixed, window) = (Window::new(128, 128), Window::new(8, 128));
        assert_eq!(run(&fixed, 1_024, overloaded).await.0, 0);
        let (successes, _) = run(&window, 1_024, overloaded).await;
        assert!(successes > 1_024 / 4, "{successes}");
        run(&window, 256, |_| 760).await;
        assert_eq!(window.available(), 128);
    }

    #[tokio::test(start_paused = true)]
    async fn cancellations_and_immediate_errors_do_not_change_the_size() {
        let window = Window::new(8, 128);
        run(&window, 28, |_| TIMEOUT_MS).await;
        window.acquire().await.unwrap().finish(false);
        assert_eq!(window.available(), 100);
        for waited in [Duration::ZERO, 2 * TIMEOUT_MIN] {
            let permit = window.acquire().await.unwrap();
            tokio::time::sleep(waited).await;
            drop(permit);
            assert_eq!(window.available(), 100);
        }
    }
}
