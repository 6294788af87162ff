//! Starts of nodes are numbered by the wall clock, in milliseconds: how far ahead one may lie.

use tasks::clock;

/// How far ahead of the clock a start may be numbered to be believed, in milliseconds: a day.
pub(crate) const AHEAD_MS: u64 = 24 * 60 * 60 * 1000;

/// The largest number that a start may have now.
pub(crate) fn latest() -> u64 {
    clock::unix_ms().saturating_add(AHEAD_MS)
}
