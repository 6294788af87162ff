//! Rate limiter for the notes of large membership changes. Sending a thousand notes in a burst
//! would keep a core from processing messages for about 100 ms. The rate is lower still while the
//! core is committing messages.

use std::time::Duration;

use limits::Pacer;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

const NOTES_PER_SECOND: u64 = 2_500;
/// The rate while messages are being committed.
const BUSY_NOTES_PER_SECOND: u64 = 500;
/// How long the lower rate applies after a message.
const BUSY_PERIOD: Duration = Duration::from_millis(200);
/// Maximum expected timer delay. Up to this much idle time is credited to later notes.
const SLACK: Duration = Duration::from_millis(2);

/// The rate limiter, shared by all shards of a core.
pub(super) struct Pace {
    pacer: Pacer<()>,
    last_message: Mutex<Option<Instant>>,
}

impl Default for Pace {
    fn default() -> Self {
        Self { pacer: Pacer::new(SLACK), last_message: Mutex::new(None) }
    }
}

impl Pace {
    /// Records that the core committed a message.
    pub(super) fn record_message(&self) {
        *self.last_message.lock() = Some(Instant::now());
    }

    /// Waits until one more note may be sent. Frames that request one note at a time are served
    /// round-robin. With `use_higher_rate`, the higher rate applies even while messages are being
    /// committed.
    pub(super) async fn acquire(&self, use_higher_rate: bool) {
        let now = Instant::now();
        let slot = self.reserve_slot(now, use_higher_rate);
        if slot > now {
            sleep_until(slot).await;
        }
    }

    fn reserve_slot(&self, now: Instant, use_higher_rate: bool) -> Instant {
        let is_quiet = self.last_message.lock().is_none_or(|message| message + BUSY_PERIOD <= now);
        let rate =
            if is_quiet || use_higher_rate { NOTES_PER_SECOND } else { BUSY_NOTES_PER_SECOND };
        now + self.pacer.reserve((), 1, rate, now.into_std()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_micros(400);
    const BUSY_INTERVAL: Duration = Duration::from_millis(2);

    #[test]
    fn notes_slow_down_during_messages_and_idle_time_does_not_accumulate() {
        let (pace, now) = (Pace::default(), Instant::now());
        let end = |notes, now| (0..notes).map(|_| pace.reserve_slot(now, false)).max().unwrap();
        let start = now - SLACK;
        assert_eq!(end(101, now), start + INTERVAL * 100);
        *pace.last_message.lock() = Some(now);
        // The interval of a note delays the next one.
        assert_eq!(end(10, now), start + INTERVAL * 101 + BUSY_INTERVAL * 9);
        assert_eq!(pace.reserve_slot(now, true), start + INTERVAL * 101 + BUSY_INTERVAL * 10);
        assert_eq!(pace.reserve_slot(now, true), start + INTERVAL * 102 + BUSY_INTERVAL * 10);
        let later = now + BUSY_PERIOD;
        assert_eq!(end(101, later), later - SLACK + INTERVAL * 100);
    }
}
