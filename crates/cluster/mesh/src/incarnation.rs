//! The upper bound on incarnations. An incarnation identifies one run of a node by its wall-clock
//! start time, in milliseconds.

use tasks::clock;

/// Maximum accepted lead of an incarnation over the local clock, in milliseconds (one day).
pub(crate) const AHEAD_MAX_MS: u64 = 24 * 60 * 60 * 1000;

/// Returns the largest incarnation that is currently accepted.
pub(crate) fn max_accepted() -> u64 {
    clock::unix_ms().saturating_add(AHEAD_MAX_MS)
}
