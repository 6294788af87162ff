//! A wall clock that is checked against the clocks of the other nodes.
//!
//! A message keeps the timestamp that it was given, so a node whose clock differs from the others'
//! by more than [`TOLERANCE`] uses their time. The reference is the lower median of all clocks,
//! including the local one, so one wrong or malicious clock cannot move it. If there are only two
//! clocks, the earlier one wins.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tasks::clock;
use tokio::time::Instant;
use wire::ZoneId;
use wire::timeline::{Now, Timeline};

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
    /// The latest reading in each zone whose timeline has been read, and when it was taken.
    zones: BTreeMap<ZoneId, (Now, Instant)>,
    /// The timeline of the other zones.
    unread: Arc<Timeline>,
}

impl WallClock {
    pub(crate) fn new() -> Self {
        let state = State {
            last_sample: (clock::unix_ms(), Instant::now()),
            correction: 0,
            zones: BTreeMap::new(),
            unread: Arc::default(),
        };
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

    /// Returns the time with a zone's timeline. It includes a jump that has not been stored yet.
    #[must_use]
    pub fn now(&self, zone: ZoneId) -> Now {
        let ms = self.unix_ms();
        let mut state = self.state.lock();
        let Some((last, at)) = state.zones.get_mut(&zone) else {
            return Now { ms, timeline: state.unread.clone() };
        };
        let expected_ms = last.ms + u64::try_from(at.elapsed().as_millis()).unwrap_or(0);
        if Timeline::is_jump(expected_ms, ms) {
            let stretch = last.timeline.stretch();
            Arc::make_mut(&mut last.timeline).observe(Some((stretch, expected_ms)), ms);
            (last.ms, *at) = (ms, Instant::now());
        }
        Now { ms, timeline: last.timeline.clone() }
    }

    /// Sets a zone's timeline, which has just observed the reading `ms`.
    pub fn set_timeline(&self, zone: ZoneId, timeline: Timeline, ms: u64) {
        let now = Now { ms, timeline: Arc::new(timeline) };
        self.state.lock().zones.insert(zone, (now, Instant::now()));
    }

    /// Returns whether a zone's timeline has been set.
    #[must_use]
    pub fn has_timeline(&self, zone: ZoneId) -> bool {
        self.state.lock().zones.contains_key(&zone)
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
    fn a_correction_moves_the_running_periods_at_once() {
        let (wall, zone, mut timeline) = (WallClock::new(), ZoneId(1), Timeline::default());
        let start_ms = wall.unix_ms();
        timeline.observe(None, start_ms);
        let stretch = timeline.stretch();
        wall.set_timeline(zone, timeline, start_ms);
        wall.correct(DAY);
        let now = wall.now(zone);
        let period = now.timeline.grant(start_ms..start_ms + 600_000, stretch);
        assert!(period.start.abs_diff(now.ms) < 300_000, "{period:?} at {}", now.ms);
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
