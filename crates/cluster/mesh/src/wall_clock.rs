//! A wall clock that is checked against the clocks of the other nodes.
//!
//! A message keeps the timestamp that it was given, so a node whose clock differs from the others'
//! by more than [`TOLERANCE`] uses their time. The reference is the lower median of all clocks,
//! including the local one, so one wrong or malicious clock cannot move it. If there are only two
//! clocks, the earlier one wins.

use std::sync::Arc;

use parking_lot::Mutex;
use tasks::clock;
use tokio::time::Instant;

use crate::mutants;

/// Maximum clock skew that is left uncorrected, in milliseconds.
const TOLERANCE: i64 = 60_000;
/// A drift of the wall clock against the monotonic clock of more than this between two samples
/// counts as a jump, in milliseconds.
const JUMP_MS: i64 = 2_000;

/// The wall clock, corrected against the peers' clocks. Cheap to clone.
#[derive(Clone, Debug)]
pub struct WallClock {
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    /// The last sample: this machine's wall clock and the monotonic time at which it was read.
    last_sample: (u64, Instant),
    /// Offset added to this machine's clock, in milliseconds.
    correction: i64,
}

impl WallClock {
    pub(crate) fn new() -> Self {
        let state = State { last_sample: (clock::unix_ms(), Instant::now()), correction: 0 };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Returns the milliseconds since the Unix epoch. A jump of this machine's clock is ignored
    /// until it has been checked against the peers.
    #[must_use]
    pub fn unix_ms(&self) -> u64 {
        if mutants::is_active("clock-skew-ignored") {
            return clock::unix_ms();
        }
        let state = self.state.lock();
        let (wall, expected) = (clock::unix_ms(), state.expected());
        let has_jumped = signed_difference(wall, expected).abs() > JUMP_MS;
        let now = if has_jumped { expected } else { wall };
        now.saturating_add_signed(state.correction)
    }

    /// Samples this machine's clock and returns how far it has jumped, in milliseconds.
    pub(crate) fn sample(&self) -> i64 {
        let mut state = self.state.lock();
        let jump_ms = signed_difference(clock::unix_ms(), state.expected());
        state.last_sample = (clock::unix_ms(), Instant::now());
        // The caller applies a jump to the peers' offsets, which keeps the time correct until their
        // next reports.
        let is_jump = jump_ms.abs() > JUMP_MS;
        if is_jump { jump_ms } else { 0 }
    }

    pub(crate) fn correct(&self, skew_ms: i64) {
        self.state.lock().correction = if skew_ms.abs() > TOLERANCE { -skew_ms } else { 0 };
    }
}

impl State {
    /// Returns the expected wall clock time, assuming that there was no jump since the last sample.
    fn expected(&self) -> u64 {
        let (wall, at) = self.last_sample;
        wall.saturating_add(u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX))
    }
}

/// Returns `a - b`, saturating at the bounds of `i64`.
pub(crate) fn signed_difference(a: u64, b: u64) -> i64 {
    i64::try_from(i128::from(a) - i128::from(b)).unwrap_or(if a > b { i64::MAX } else { i64::MIN })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 24 * 3_600_000;

    #[test]
    fn small_differences_are_left_alone_and_large_ones_corrected() {
        let wall = WallClock::new();
        wall.correct(TOLERANCE);
        assert_eq!(wall.state.lock().correction, 0);
        wall.correct(26 * 3_600_000);
        let corrected = clock::unix_ms() - wall.unix_ms();
        assert!(corrected.abs_diff(26 * 3_600_000) < 1_000, "{corrected}");
    }

    #[test]
    fn a_clock_jump_is_ignored_until_the_next_sample() {
        let wall = WallClock::new();
        // Simulate a jump of one day since the last sample.
        wall.state.lock().last_sample.0 -= DAY as u64;
        assert!(clock::unix_ms() - wall.unix_ms() > DAY as u64 - 1_000);
        assert!(wall.sample().abs_diff(DAY) < 1_000);
        assert_eq!(wall.sample(), 0);
        assert!(clock::unix_ms() - wall.unix_ms() < 1_000);
    }
}
