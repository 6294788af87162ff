//! Stored dates, which a wrong clock may have written. None of them overrides the present time.

use std::ops::Range;

pub use wire::timeline::CLOCK_SKEW_MS;

/// The part of a gap between two readings of a clock that counts at once. Longer than a night's
/// downtime, and shorter than a mistake of one day.
pub const BELIEVED_MS: u64 = 16 * 3_600_000;

/// Returns whether a date is further ahead of `now_ms` than clocks may differ. A clock has then been
/// set back since the date was written.
#[must_use]
pub fn is_future(ts_ms: u64, now_ms: u64) -> bool {
    ts_ms > now_ms.saturating_add(CLOCK_SKEW_MS)
}

/// Returns the date that follows `last_ms` at `now_ms`. It is earlier only across the correction of
/// a clock, and never because of the skew between two nodes.
#[must_use]
pub fn after(last_ms: u64, now_ms: u64) -> u64 {
    if is_future(last_ms, now_ms) { now_ms } else { now_ms.max(last_ms) }
}

/// Returns whether one event may precede another. A date in the future is from before the clock was set
/// back, and so may precede a plausible one. 0 stands for an event that has not happened.
#[must_use]
pub fn may_precede(first_ms: u64, second_ms: u64, now_ms: u64) -> bool {
    let is_misdated = is_future(first_ms, now_ms) && !is_future(second_ms, now_ms);
    first_ms < second_ms || (second_ms > 0 && is_misdated)
}

/// Returns whether a [corrected](wire::timeline) period is running. Its start can be in the future only
/// until a node has read the timeline, and must then be nearer than the period is long.
#[must_use]
pub fn is_running(period: &Range<u64>, now_ms: u64) -> bool {
    now_ms < period.end
        && !is_future(period.start, now_ms + period.end.saturating_sub(period.start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_falls_after_a_correction_but_not_with_skew() {
        assert_eq!(after(10, 12), 12);
        assert_eq!(after(7 + CLOCK_SKEW_MS, 7), 7 + CLOCK_SKEW_MS);
        assert_eq!(after(8 + CLOCK_SKEW_MS, 7), 7);
    }

    #[test]
    fn a_future_date_precedes_a_plausible_one() {
        let ahead_ms = 2 * CLOCK_SKEW_MS;
        let pairs = [(1, 2), (2, 1), (ahead_ms, 2), (2, ahead_ms), (ahead_ms, 0)];
        assert_eq!(pairs.map(|it| may_precede(it.0, it.1, 9)), [true, false, true, true, false]);
    }
}
