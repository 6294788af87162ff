//! The clock for timed leases. It keeps running while the machine is suspended (rule L8).
//! Timestamps shown to users come from the wall clock instead ([`node::clock`]).

use std::time::Duration;

use conversation::shard::Uptime;
use nix::time::{ClockId, clock_gettime};

#[cfg(any(target_os = "linux", target_os = "android"))]
const CLOCK: ClockId = ClockId::CLOCK_BOOTTIME;
/// On these systems the monotonic clock includes suspended time.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const CLOCK: ClockId = ClockId::CLOCK_MONOTONIC;

/// Returns the current time of the lease clock.
pub(crate) fn now() -> Uptime {
    let now = clock_gettime(CLOCK).expect("every supported platform has this clock");
    Uptime(Duration::from(now))
}

/// Waits until the lease clock reaches `when`, and returns its current time.
pub(crate) async fn until(when: Uptime) -> Uptime {
    loop {
        let now = now();
        // Timers stop during a suspend, so they can fire late. They never fire early by more than
        // their granularity.
        match when.0.checked_sub(now.0).filter(|left| !left.is_zero()) {
            Some(left) => tokio::time::sleep(left).await,
            None => return now,
        }
    }
}
