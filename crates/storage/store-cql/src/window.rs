//! A limit on concurrent requests that starts small, and shrinks only while most of them time out.
//!
//! A start or a failure makes the cores claim hundreds of shards at once. Slow servers would time
//! out all of those Paxos rounds, and then all of their retries, so that no claim would ever
//! finish. Overload makes latency rise with the number of requests, whereas distance does not. That
//! tells them apart only at the start, because a later failure can change the distance to a quorum.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{AcquireError, Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// The servers' shortest timeout. An earlier failure is no sign of overload.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// For this long, the window grows only while requests are about as fast as the fastest so far.
const SLOW_START: Duration = Duration::from_secs(60);
const SLOW_START_LATENCY_RATIO_MAX: f64 = 1.25;

/// Starts at its smallest size. Each timeout removes a permit, and each success restores one.
pub(super) struct Window {
    permits: Semaphore,
    state: Mutex<State>,
    removed_max: usize,
    created: Instant,
}

struct State {
    removed: usize,
    latency_min: Duration,
}

/// A place in the window. Dropping it, as a cancelled request does, leaves the size unchanged.
pub(super) struct WindowPermit<'a> {
    window: &'a Window,
    started: Instant,
    permit: SemaphorePermit<'a>,
}

impl Window {
    pub(super) fn new(size_min: usize, size_max: usize) -> Self {
        let removed = size_max.saturating_sub(size_min);
        Self {
            permits: Semaphore::new(size_max - removed),
            state: Mutex::new(State { removed, latency_min: TIMEOUT_MIN / 2 }),
            removed_max: removed,
            created: Instant::now(),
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
        let (latency, mut state) = (started.elapsed(), window.state.lock());
        if is_success {
            state.latency_min = state.latency_min.min(latency);
            let may_grow = window.created.elapsed() >= SLOW_START
                || latency <= state.latency_min.mul_f64(SLOW_START_LATENCY_RATIO_MAX);
            if may_grow && state.removed > 0 {
                state.removed -= 1;
                window.permits.add_permits(1);
            }
        } else if state.removed < window.removed_max && latency >= TIMEOUT_MIN {
            state.removed += 1;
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

    /// Returns a window that earlier requests have opened completely.
    async fn opened(size_max: usize) -> Window {
        let window = Window::new(8, size_max);
        tokio::time::sleep(SLOW_START).await;
        run(&window, size_max as u64, |in_flight| in_flight).await;
        window
    }

    #[tokio::test(start_paused = true)]
    async fn a_start_opens_the_window_for_distant_servers_but_not_for_slow_ones() {
        let (distant, slow) = (Window::new(8, 1_024), Window::new(8, 1_024));
        run(&distant, 64, |_| 380).await;
        assert_eq!(distant.available(), 8 + 64);
        let (successes, peak) = run(&slow, 384, |in_flight| in_flight * 50).await;
        assert_eq!(successes, 384);
        assert!(peak <= 24, "{peak}");
    }

    #[tokio::test(start_paused = true)]
    async fn no_claim_waits_in_a_failover_between_distant_regions() {
        for latency_ms in [760, 1_500] {
            let window = opened(1_024).await;
            // These were sent to the lost datacenter.
            run(&window, 384, |_| TIMEOUT_MS).await;
            assert_eq!(run(&window, 384, |_| latency_ms).await, (384, 384));
            assert_eq!(window.available(), 1_024);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_succeed_on_overloaded_servers_and_the_window_reopens() {
        let overloaded = |in_flight| in_flight * 100;
        let (fixed, window) = (Window::new(128, 128), opened(128).await);
        assert_eq!(run(&fixed, 1_024, overloaded).await.0, 0);
        let (successes, _) = run(&window, 1_024, overloaded).await;
        assert!(successes > 1_024 / 4, "{successes}");
        run(&window, 256, |_| 760).await;
        assert_eq!(window.available(), 128);
    }

    #[tokio::test(start_paused = true)]
    async fn cancellations_and_immediate_errors_do_not_change_the_size() {
        let window = opened(128).await;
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
