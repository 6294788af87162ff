//! The stored form of a follower's freshness time.
//!
//! The store keeps the highest value. Its high bits therefore count the corrections of the clock, so
//! that the time in its low bits can fall.

use conversation::dates;
use tasks::clock::unix_ms;

/// Enough for Unix milliseconds until the year 2109.
const TIME_BITS: u32 = 42;
const TIME_MASK: u64 = (1 << TIME_BITS) - 1;

/// Returns the value that records `as_of_ms` and replaces `stored`.
pub(super) fn replace(stored: u64, as_of_ms: u64) -> u64 {
    let as_of_ms = as_of_ms.min(TIME_MASK);
    let is_corrected = dates::is_future(stored & TIME_MASK, as_of_ms);
    (((stored >> TIME_BITS) + u64::from(is_corrected)) << TIME_BITS) | as_of_ms
}

/// Returns the time until which a follower has everything, given its last frame and its stored value.
pub(super) fn latest_ms(frame_ms: Option<u64>, stored: Option<u64>) -> Option<u64> {
    let times = frame_ms.into_iter().chain(stored.map(|stored| stored & TIME_MASK));
    times.filter(|ms| !dates::is_future(*ms, unix_ms())).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_from_a_fast_clock_is_ignored_and_replaced() {
        let now_ms = unix_ms();
        let ahead = replace(0, now_ms + 86_400_000);
        assert_eq!(latest_ms(Some(7), Some(ahead)), Some(7));
        let corrected = replace(ahead, now_ms);
        assert!(ahead < corrected && corrected < replace(corrected, now_ms + 1));
        assert_eq!(latest_ms(Some(ahead), Some(corrected)), Some(now_ms));
    }
}
