//! The wall clock, held against those of the other nodes.
//!
//! Times of messages are for people, and never fall within a conversation: one message stamped by a
//! clock that stands a day ahead would give every later one the same future time. So a node whose
//! clock differs from the others' by more than [`TOLERANCE`] stamps by theirs. The lower median of
//! all clocks, its own included, counts: one that is wrong or lies moves it nowhere, and of two that
//! differ the earlier is taken.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tasks::clock;
use tokio::time::Instant;

/// Clocks that differ by no more than this are left alone, in milliseconds.
const TOLERANCE: i64 = 60_000;
/// A wall clock that moved so much against the monotonic one between two looks has leapt, in
/// milliseconds.
const LEAP: i64 = 2_000;

/// What time it is, as far as the nodes agree. Cheap to clone.
#[derive(Clone, Debug)]
pub struct WallClock {
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    /// What this machine's clock showed, and when, at the last look.
    looked: (u64, Instant),
    /// Added to this machine's clock, milliseconds.
    correction: i64,
}

impl WallClock {
    pub(crate) fn new() -> Self {
        let state = State { looked: (clock::unix_ms(), Instant::now()), correction: 0 };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Milliseconds since 1970. A leap of this machine's clock does not show here: first it is held
    /// against the others. (A fail point of the simulator's mutants leaves that out.)
    #[must_use]
    pub fn unix_ms(&self) -> u64 {
        fail::fail_point!("own-clock-is-enough", |_| clock::unix_ms());
        let state = self.lock();
        let (wall, expected) = (clock::unix_ms(), state.expected());
        let has_leapt = signed_difference(wall, expected).abs() > LEAP;
        let now = if has_leapt { expected } else { wall };
        now.saturating_add_signed(state.correction)
    }

    /// Looks at this machine's clock, and returns by how much it has leapt.
    pub(crate) fn look(&self) -> i64 {
        let mut state = self.lock();
        let leapt = signed_difference(clock::unix_ms(), state.expected());
        state.looked = (clock::unix_ms(), Instant::now());
        // Until the others are heard, what was right stays right.
        let is_leap = leapt.abs() > LEAP;
        if is_leap { leapt } else { 0 }
    }

    pub(crate) fn correct(&self, ahead: i64) {
        self.lock().correction = if ahead.abs() > TOLERANCE { -ahead } else { 0 };
    }
}

impl State {
    /// What the clock shows now unless it has leapt.
    fn expected(&self) -> u64 {
        let (wall, at) = self.looked;
        wall.saturating_add(u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX))
    }
}

/// `a` minus `b`.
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
        assert_eq!(wall.lock().correction, 0);
        wall.correct(26 * 3_600_000);
        let corrected = clock::unix_ms() - wall.unix_ms();
        assert!(corrected.abs_diff(26 * 3_600_000) < 1_000, "{corrected}");
    }

    #[test]
    fn a_leap_does_not_show_before_it_was_looked_at() {
        let wall = WallClock::new();
        // As if the clock had leapt by a day since.
        wall.lock().looked.0 -= DAY as u64;
        assert!(clock::unix_ms() - wall.unix_ms() > DAY as u64 - 1_000);
        assert!(wall.look().abs_diff(DAY) < 1_000);
        assert_eq!(wall.look(), 0);
        assert!(clock::unix_ms() - wall.unix_ms() < 1_000);
    }
}
