//! Schedules the sends of an open-loop benchmark, which sends at a fixed rate without waiting for
//! responses. It uses a dedicated thread, because the runtime's timers have only millisecond
//! resolution.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;

/// Minimum interval between ticks. At high rates, one tick releases several sends to save wakeups.
const TICK_MIN: Duration = Duration::from_micros(250);
/// Maximum sleep time, which bounds how long the thread outlives its pacer.
const SLEEP_MAX: Duration = Duration::from_millis(100);

/// Schedules send number `n` at `start + n / rate`, regardless of the outcome of earlier sends.
pub(super) struct Pacer {
    schedule: Schedule,
    /// The number of sends that [`Pacer::next`] has returned.
    issued: u64,
    tick: Arc<Notify>,
}

#[derive(Clone, Copy)]
struct Schedule {
    start: Instant,
    /// Sends per second.
    rate: f64,
}

impl Schedule {
    fn due(self, n: u64) -> Instant {
        self.start + Duration::from_secs_f64(n as f64 / self.rate)
    }

    fn first_after(self, now: Instant) -> Instant {
        self.due(((now - self.start).as_secs_f64() * self.rate) as u64 + 1)
    }
}

impl Pacer {
    pub(super) fn start(start: Instant, rate: f64) -> Self {
        let (schedule, tick) = (Schedule { start, rate }, Arc::new(Notify::new()));
        let weak_tick = Arc::downgrade(&tick);
        tokio::task::spawn_blocking(move || {
            while let Some(()) = weak_tick.upgrade().map(|tick| tick.notify_one()) {
                let now = Instant::now();
                let delay = schedule.first_after(now).saturating_duration_since(now);
                std::thread::park_timeout(delay.clamp(TICK_MIN, SLEEP_MAX));
            }
        });
        Self { schedule, issued: 0, tick }
    }

    /// Waits until the next send is due and returns its scheduled time. Cancel safe.
    pub(super) async fn next(&mut self) -> Instant {
        let due = self.schedule.due(self.issued);
        while Instant::now() < due {
            self.tick.notified().await;
        }
        self.issued += 1;
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn sends_delayed_by_a_stall_keep_their_scheduled_times() {
        let start = Instant::now() - Duration::from_secs(1);
        let mut pacer = Pacer::start(start, 4.0);
        for quarter in 0..6 {
            assert_eq!(pacer.next().await - start, Duration::from_millis(250 * quarter));
        }
    }
}
