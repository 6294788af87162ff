//! Spaces the notes of large changes of members. A thousand notes at once would take a core from
//! its messages for a tenth of a second.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Notes of a frame that leave at once: small groups do not wait behind large ones.
const AT_ONCE: usize = 32;
/// Between two of the others: 2,500 a second.
const GAP: Duration = Duration::from_micros(400);

/// One for all shards of a core.
#[derive(Default)]
pub(super) struct Pace {
    last: Mutex<Option<Instant>>,
}

impl Pace {
    /// When the note with this index in its frame leaves. None: now.
    pub(super) fn slot(&self, index: usize, now: Instant) -> Option<Instant> {
        if index < AT_ONCE {
            return None;
        }
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        *last = Some(last.map_or(now, |last| last.max(now)) + GAP);
        *last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_changes_share_one_pace_and_small_ones_pass_them() {
        let (pace, now) = (Pace::default(), Instant::now());
        let end = |notes, now| (0..notes).filter_map(|index| pace.slot(index, now)).max();
        assert_eq!(end(AT_ONCE + 100, now), Some(now + GAP * 100));
        assert_eq!(end(AT_ONCE, now), None);
        assert_eq!(end(AT_ONCE + 100, now), Some(now + GAP * 200));
        let later = now + GAP * 1_000;
        assert_eq!(end(AT_ONCE + 1, later), Some(later + GAP), "idle time is not saved up");
    }
}
