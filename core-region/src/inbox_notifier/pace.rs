//! Rate limiter for the notes of large membership changes. Sending a thousand notes in a burst
//! would keep a core from processing messages for about 100 ms. The rate is lower still while the
//! core is committing messages.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// Interval between two notes (2,500 per second).
const INTERVAL: Duration = Duration::from_micros(400);
/// Interval between two notes while messages are being committed (500 per second).
const BUSY_INTERVAL: Duration = Duration::from_millis(2);
/// How long the lower rate applies after a message.
const BUSY_PERIOD: Duration = Duration::from_millis(200);
/// Maximum expected timer delay. Up to this much idle time is credited to later notes.
const SLACK: Duration = Duration::from_millis(2);

/// The rate limiter, shared by all shards of a core.
#[derive(Default)]
pub(super) struct Pace(Mutex<Last>);

#[derive(Default)]
struct Last {
    note: Option<Instant>,
    message: Option<Instant>,
}

impl Pace {
    /// Records that the core committed a message.
    pub(super) fn record_message(&self) {
        self.0.lock().message = Some(Instant::now());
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
        let mut last = self.0.lock();
        let is_quiet = last.message.is_none_or(|message| message + BUSY_PERIOD <= now);
        let interval = if is_quiet || use_higher_rate { INTERVAL } else { BUSY_INTERVAL };
        let earliest = now.checked_sub(SLACK).unwrap_or(now);
        let slot = last.note.map_or(now, |note| (note + interval).max(earliest));
        *last.note.insert(slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_slow_down_during_messages_and_idle_time_does_not_accumulate() {
        let (pace, now) = (Pace::default(), Instant::now());
        let end = |notes, now| (0..notes).map(|_| pace.reserve_slot(now, false)).max().unwrap();
        assert_eq!(end(101, now), now + INTERVAL * 100);
        pace.0.lock().message = Some(now);
        assert_eq!(end(10, now), now + INTERVAL * 100 + BUSY_INTERVAL * 10);
        assert_eq!(pace.reserve_slot(now, true), now + INTERVAL * 101 + BUSY_INTERVAL * 10);
        let later = now + BUSY_PERIOD;
        assert_eq!(end(101, later), later - SLACK + INTERVAL * 100);
    }
}
