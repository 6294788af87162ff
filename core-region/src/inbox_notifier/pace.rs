//! Spaces the notes of large changes of members. A thousand notes at once would take a core from
//! its messages for a tenth of a second. While the core commits messages, notes go slower still.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// Between two notes: 2,500 a second.
const GAP: Duration = Duration::from_micros(400);
/// The same beside messages: 500 a second.
const GAP_BESIDE_MESSAGES: Duration = Duration::from_millis(2);
/// So long after a message, the next one is expected.
const QUIET: Duration = Duration::from_millis(200);
/// A timer is up to so late. That much idle time is saved up.
const SLACK: Duration = Duration::from_millis(2);

/// One for all shards of a core.
#[derive(Default)]
pub(super) struct Pace(Mutex<Last>);

#[derive(Default)]
struct Last {
    note: Option<Instant>,
    message: Option<Instant>,
}

impl Pace {
    /// The core has committed a message.
    pub(super) fn note_message(&self) {
        self.last().message = Some(Instant::now());
    }

    /// Waits until one more note may leave. Frames that ask one note at a time take turns. A
    /// hurried frame does not slow down for messages.
    pub(super) async fn turn(&self, is_hurried: bool) {
        let now = Instant::now();
        let slot = self.slot(now, is_hurried);
        if slot > now {
            sleep_until(slot).await;
        }
    }

    fn slot(&self, now: Instant, is_hurried: bool) -> Instant {
        let mut last = self.last();
        let is_quiet = last.message.is_none_or(|message| message + QUIET <= now);
        let gap = if is_quiet || is_hurried { GAP } else { GAP_BESIDE_MESSAGES };
        let earliest = now.checked_sub(SLACK).unwrap_or(now);
        let slot = last.note.map_or(now, |note| (note + gap).max(earliest));
        *last.note.insert(slot)
    }

    fn last(&self) -> MutexGuard<'_, Last> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_go_slower_beside_messages_and_idle_time_is_not_saved_up() {
        let (pace, now) = (Pace::default(), Instant::now());
        let end = |notes, now| (0..notes).map(|_| pace.slot(now, false)).max().unwrap();
        assert_eq!(end(101, now), now + GAP * 100);
        pace.last().message = Some(now);
        assert_eq!(end(10, now), now + GAP * 100 + GAP_BESIDE_MESSAGES * 10);
        assert_eq!(pace.slot(now, true), now + GAP * 101 + GAP_BESIDE_MESSAGES * 10);
        let later = now + QUIET;
        assert_eq!(end(101, later), later - SLACK + GAP * 100);
    }
}
