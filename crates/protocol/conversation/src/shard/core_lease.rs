//! The timed lease of one incarnation of a core process. Shards with single-region durability need
//! it to acknowledge writes, if another region could take them over (R1).
//!
//! A core keeps its lease alive ([`Renewal`](super::Renewal)). A claimant that must be sure that
//! the core has stopped waits for the lease to expire and then revokes it
//! (see `lease_revoker.rs`). Each incarnation has one row in a per-zone table, which
//! is changed only by conditional writes at SERIAL. An incarnation whose lease is revoked never
//! acknowledges again, and the process continues under a new incarnation. Rows may be deleted, but
//! only after much longer than any write can take, because a delayed registration must not revive a
//! revoked incarnation.
//!
//! **The clock** must include time during which the machine is suspended. On Linux this is
//! `CLOCK_BOOTTIME`, which is not the clock that `std::time::Instant` uses (L8). Leases are unsafe
//! if a hypervisor can pause a guest without its clock advancing.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use wire::NodeId;

use super::lease::Nonce;

/// A reading of this machine's clock: the time since boot, including time spent suspended. Only
/// differences between readings on the same machine are meaningful.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Uptime(pub Duration);

impl Uptime {
    /// Returns the reading `span` after this one.
    #[must_use]
    pub fn after(self, span: Duration) -> Self {
        Self(self.0.saturating_add(span))
    }
}

/// The heartbeat counter of an incarnation, incremented by each renewal. It is 0 before
/// registration. A value is never reused.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
pub struct Beat(pub u64);

impl Beat {
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// The lease row of one incarnation, keyed by the node's region and the incarnation.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CoreLease {
    pub node: NodeId,
    /// A random id generated at each start.
    pub incarnation: Nonce,
    /// The counter written by the last renewal.
    pub beat: Beat,
    /// Whether the lease has been permanently revoked.
    pub broken: bool,
}

impl CoreLease {
    /// Returns the row written by registering a new incarnation.
    #[must_use]
    pub fn registered(node: NodeId, incarnation: Nonce) -> Self {
        Self { node, incarnation, beat: Beat(1), broken: false }
    }

    /// Returns the row after a renewal from `beat`, or `None` if `beat` is not the current value or
    /// the lease is revoked.
    #[must_use]
    pub fn renewed(&self, beat: Beat) -> Option<Self> {
        (self.beat == beat && !self.broken).then(|| Self { beat: beat.next(), ..self.clone() })
    }

    /// Returns the row after revocation by a claimant that observed `beat`, or `None` if the lease
    /// has been renewed since.
    #[must_use]
    pub fn revoked_at(&self, beat: Beat) -> Option<Self> {
        (self.beat == beat).then(|| Self { broken: true, ..self.clone() })
    }
}

/// Bounds on the inaccuracy of the clocks in a zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockError {
    /// Maximum drift rate of any clock, in parts per million.
    pub rate_ppm_max: u32,
    /// The resolution of the clocks.
    pub granularity: Duration,
}

/// The duration and safety margin of timed leases. They must be the same on all cores of a zone. To
/// change them, stop all cores or increase the margin first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Timing {
    lease: Duration,
    margin: Duration,
}

/// The error returned for an unsafe or unusable lease timing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimingError {
    /// Given the clock error, an owner could still acknowledge while a claimant is already reading
    /// the log.
    #[error(
        "a lease of {lease:?} needs a margin of at least {needed:?}, not {margin:?}: raise it, or shorten the lease"
    )]
    MarginTooSmall {
        lease: Duration,
        margin: Duration,
        /// The smallest safe margin.
        needed: Duration,
    },
    /// The margin uses up the whole lease, so nothing could ever be acknowledged.
    #[error(
        "a lease of {lease:?} must be longer than its margin of {margin:?}: shorten the margin"
    )]
    MarginTooLarge { lease: Duration, margin: Duration },
}

impl Timing {
    /// Creates the timing for a lease T with a margin m.
    ///
    /// An owner acknowledges for T - m on its clock, and a claimant waits T + m on its own. If
    /// every clock drifts at a rate of at most r, the owner stops first if and only if (T - m)(1 +
    /// r) <= (T + m)(1 - r), that is, m >= r T.
    ///
    /// # Errors
    /// Fails if the margin is smaller than r T plus the clock resolution, or is not shorter than
    /// the lease.
    pub fn new(lease: Duration, margin: Duration, clocks: ClockError) -> Result<Self, TimingError> {
        let drift_ns = (lease.as_nanos() * u128::from(clocks.rate_ppm_max)).div_ceil(1_000_000);
        let drift = Duration::from_nanos(u64::try_from(drift_ns).unwrap_or(u64::MAX));
        let needed = drift.saturating_add(clocks.granularity);
        if margin < needed {
            return Err(TimingError::MarginTooSmall { lease, margin, needed });
        }
        if margin >= lease {
            return Err(TimingError::MarginTooLarge { lease, margin });
        }
        Ok(Self { lease, margin })
    }

    /// Returns how long the owner may acknowledge after its first attempt to write a heartbeat.
    #[must_use]
    pub fn valid_for(self) -> Duration {
        self.lease - self.margin
    }

    /// Returns how long a claimant must wait before revoking a lease, measured from the response in
    /// which it observed the heartbeat.
    #[must_use]
    pub fn claim_wait(self) -> Duration {
        self.lease.saturating_add(self.margin)
    }

    /// Returns the time from the first attempt to write a heartbeat until the next one is due.
    #[must_use]
    pub fn renew_interval(self) -> Duration {
        self.lease / 3
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);
    const CLOCKS: ClockError =
        ClockError { rate_ppm_max: 10_000, granularity: Duration::from_millis(1) };

    #[test]
    fn the_margin_must_cover_the_clock_drift_over_a_lease() {
        let needed = Duration::from_millis(101);
        let short = Duration::from_millis(100);
        let error = TimingError::MarginTooSmall { lease: 10 * S, margin: short, needed };
        assert_eq!(Timing::new(10 * S, short, CLOCKS), Err(error));
        let timing = Timing::new(10 * S, needed, CLOCKS).unwrap();
        assert_eq!((timing.valid_for(), timing.claim_wait()), (10 * S - needed, 10 * S + needed));
        assert_eq!(
            Timing::new(S, S, CLOCKS),
            Err(TimingError::MarginTooLarge { lease: S, margin: S })
        );
        let forever = Timing::new(Duration::MAX, S, CLOCKS);
        assert!(matches!(forever, Err(TimingError::MarginTooSmall { .. })));
    }

    #[test]
    fn an_owner_with_a_slow_clock_stops_before_a_claimant_with_a_fast_clock_proceeds() {
        let timing = Timing::new(10 * S, Duration::from_millis(101), CLOCKS).unwrap();
        // In real time, with the owner's clock 1 % slow and the claimant's 1 % fast.
        let owner = timing.valid_for().as_secs_f64() / 0.99;
        let claimant = timing.claim_wait().as_secs_f64() / 1.01;
        assert!(owner < claimant, "{owner} {claimant}");
    }

    #[test]
    fn renewal_and_revocation_are_mutually_exclusive() {
        let row = CoreLease::registered("r1/core/1".parse().unwrap(), Nonce(3));
        let renewed = row.renewed(Beat(1)).unwrap();
        assert_eq!(renewed.renewed(Beat(1)), None, "a beat is never used twice");
        assert_eq!(renewed.revoked_at(Beat(1)), None, "the lease has been renewed since");
        let revoked = row.revoked_at(Beat(1)).unwrap();
        assert_eq!(revoked.renewed(Beat(1)), None);
        assert_eq!(revoked.revoked_at(Beat(1)), Some(revoked.clone()), "revocation is idempotent");
    }
}
