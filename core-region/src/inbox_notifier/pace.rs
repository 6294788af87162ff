//! Rate limiter for the notes of large membership changes. Sending a thousand notes in a burst
//! would keep a core from processing messages for about 100 ms. The rate is lower still while the
//! core is committing messages.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// Interval between two notes (2,500 per second).
const GAP: Duration = Duration::from_micros(400);
/// Interval between two notes while messages are being committed (500 per second).
const GAP_BESIDE_MESSAGES: Duration = Duration::from_millis(2);
/// How long the lower rate applies after a message.
const QUIET: Duration = Duration::from_millis(200);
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
    pub(super) fn note_message(&self) {
        self.0.lock().message = Some(Instant::now());
    }

    /// Waits until one more note may be sent. Frames that request one note at a time are served
    /// round-robin. With `is_hurried`, the higher rate applies even while messages are being
    /// committed.
    pub(super) async fn turn(&self, is_hurried: bool) {
        let now = Instant::now();
        let slot = self.slot(now, is_hurried);
        if slot > now {
            sleep_until(slot).await;
        }
    }

    fn slot(&self, now: Instant, is_hurried: bool) -> Instant {
        let mut last = self.0.lock();
        let is_quiet = last.message.is_none_or(|message| message + QUIET <= now);
        let gap = if is_quiet || is_hurried { GAP } else { GAP_BESIDE_MESSAGES };
        let earliest = now.checked_sub(SLACK).unwrap_or(now);
        let slot = last.note.map_or(now, |note| (note + gap).max(earliest));
        *last.note.insert(slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_slow_down_during_messages_and_idle_time_does_not_accumulate() {
        let (pace, now) = (Pace::default(), Instant::now());
        let end = |notes, now| (0..notes).map(|_| pace.slot(now, false)).max().unwrap();
        assert_eq!(end(101, now), now + GAP * 100);
        pace.0.lock().message = Some(now);
        assert_eq!(end(10, now), now + GAP * 100 + GAP_BESIDE_MESSAGES * 10);
        assert_eq!(pace.slot(now, true), now + GAP * 101 + GAP_BESIDE_MESSAGES * 10);
        let later = now + QUIET;
        assert_eq!(end(101, later), later - SLACK + GAP * 100);
    }
}
