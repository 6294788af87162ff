//! Detects that a term's writes have stalled. It counts ticks instead of reading the clock, so a
//! process that was suspended or starved of CPU time does not blame its store.

use std::time::Duration;

use crate::status::{Stall, StallCause};

/// Work that is unfinished after this many ticks has stalled.
const TICKS_MAX: u32 = 2;

/// The number of operations of one kind that a term has started and finished.
#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) started: u64,
    pub(super) finished: u64,
}

/// The work that writes to a shard wait for.
#[derive(Clone, Copy, Default)]
pub(super) struct Activity {
    pub(super) commits: Counts,
    /// Checks of the term, which every commit needs and an idle term makes too.
    pub(super) checks: Counts,
    pub(super) loads: Counts,
    pub(super) projections: Counts,
    pub(super) is_lease_expired: bool,
    pub(super) has_voters: bool,
}

/// Tracks how long each kind of work has been unfinished.
#[derive(Default)]
pub(super) struct Watchdog {
    commits: Lag,
    checks: Lag,
    loads: Lag,
    projections: Lag,
}

impl Watchdog {
    /// Returns the current stall. Call it once per `period`.
    pub(super) fn tick(&mut self, activity: Activity, period: Duration) -> Option<Stall> {
        let check = if activity.has_voters { StallCause::Votes } else { StallCause::Commit };
        // Frames that wait for the timed lease are not evidence against this core's store.
        let commit = if activity.is_lease_expired { StallCause::Lease } else { check };
        let lags = [
            (check, self.checks.tick(activity.checks)),
            (commit, self.commits.tick(activity.commits)),
            (StallCause::Load, self.loads.tick(activity.loads)),
            (StallCause::Projection, self.projections.tick(activity.projections)),
        ];
        let stalled = lags.into_iter().filter(|(_, ticks)| *ticks >= TICKS_MAX);
        let worst = stalled.max_by_key(|(cause, ticks)| (cause.is_commit(), *ticks));
        worst.map(|(cause, ticks)| Stall { cause, duration: period * ticks })
    }

    /// Returns whether a frame in flight had stalled at the last tick.
    pub(super) fn has_stalled_frame(&self) -> bool {
        self.commits.ticks >= TICKS_MAX
    }
}

/// Follows the operations that had started at one tick until that many have finished. Unlike a
/// check for any progress, this also detects operations that are pipelined but slow.
#[derive(Default)]
struct Lag {
    awaited: u64,
    ticks: u32,
}

impl Lag {
    fn tick(&mut self, counts: Counts) -> u32 {
        if counts.finished >= self.awaited {
            *self = Self { awaited: counts.started, ticks: 0 };
        } else {
            self.ticks = self.ticks.saturating_add(1);
        }
        self.ticks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the longest stall in seconds if one frame starts per second and takes `latency_s`.
    fn longest_stall(latency_s: u64, is_lease_expired: bool) -> Option<(u64, StallCause)> {
        let mut watchdog = Watchdog::default();
        let stalls = (1..30).filter_map(|started: u64| {
            let commits = Counts { started, finished: started.saturating_sub(latency_s) };
            let activity = Activity { commits, is_lease_expired, ..Activity::default() };
            watchdog.tick(activity, Duration::from_secs(1))
        });
        stalls.map(|stall| (stall.duration.as_secs(), stall.cause)).max_by_key(|stall| stall.0)
    }

    #[test]
    fn slow_commits_are_a_stall_although_one_finishes_every_second() {
        assert_eq!(longest_stall(2, false), None);
        assert_eq!(longest_stall(5, false), Some((4, StallCause::Commit)));
        assert_eq!(longest_stall(5, true), Some((4, StallCause::Lease)));
    }
}
