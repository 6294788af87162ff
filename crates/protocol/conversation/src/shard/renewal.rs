//! Renews the timed lease of this process, and tracks until when the process may acknowledge under
//! it.
//!
//! The driver reads the clock, calls [`Renewal::next`], performs the returned operation, and passes
//! the result to [`Renewal::on`]. It runs as a single task per process, separate from the shards,
//! which obtain [`Renewal::grant`] from it. The first heartbeat must be confirmed before the
//! process claims any shard, so that a claimant that lists a region's incarnations finds every
//! owner (L4).

use super::core_lease::{Beat, CoreLease, Timing, Uptime};
use super::lease::{Cas, Nonce};

/// The next operation for the driver to perform.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RenewalOp {
    /// Conditional insert of [`CoreLease::registered`] at SERIAL, applied only if this incarnation
    /// has no row.
    Register { incarnation: Nonce },
    /// Conditional update of the row, at SERIAL: [`CoreLease::renewed`].
    Beat {
        incarnation: Nonce,
        /// The heartbeat that the row must still hold, unrevoked. The update writes the next one.
        from: Beat,
    },
    /// Serial read of the row.
    Read { incarnation: Nonce },
    /// Wait until the clock reaches `until`.
    Wait { until: Uptime },
}

/// The result of a [`RenewalOp`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RenewalResult {
    /// Result of [`RenewalOp::Register`] or [`RenewalOp::Beat`].
    Cas(Cas),
    /// Result of [`RenewalOp::Read`]. `None` if there is no row.
    Row(Option<CoreLease>),
    /// The operation failed or timed out, and may or may not have taken effect.
    Unknown,
}

/// The permission to acknowledge that a confirmed heartbeat grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LeaseGrant {
    /// The incarnation. The grant applies only to terms claimed under it.
    pub incarnation: Nonce,
    /// The process may acknowledge while the clock, read after the append, is before this time
    /// (L3).
    pub until: Uptime,
}

/// The error returned if a claimant revoked this incarnation's lease or its row was deleted. The
/// incarnation acknowledges nothing more, and the process claims its shards again under a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[error("the timed lease of this process was revoked at heartbeat {}", beat.0)]
pub struct LeaseRevoked {
    /// The last confirmed heartbeat.
    pub beat: Beat,
}

/// The lease renewal state machine of one incarnation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Renewal {
    incarnation: Nonce,
    timing: Timing,
    /// The last heartbeat known to be written.
    beat: Beat,
    /// The clock reading before the first attempt to write `beat`. `None` before the first
    /// heartbeat.
    started_at: Option<Uptime>,
    attempt: Option<Attempt>,
    revoked: bool,
}

/// A write of the next heartbeat that is in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Attempt {
    /// The clock reading before the first attempt. It is kept across retries, because any attempt
    /// may have taken effect (L2).
    started_at: Uptime,
    /// Whether the last attempt may have taken effect, so that the row must be read.
    outcome_unknown: bool,
}

impl Renewal {
    /// Starts a new incarnation.
    #[must_use]
    pub fn new(incarnation: Nonce, timing: Timing) -> Self {
        Self { incarnation, timing, beat: Beat(0), started_at: None, attempt: None, revoked: false }
    }

    /// Returns the next operation. `now` must have been read immediately before the call.
    ///
    /// # Errors
    /// Fails if the lease has been revoked.
    pub fn next(&mut self, now: Uptime) -> Result<RenewalOp, LeaseRevoked> {
        self.check()?;
        if self.attempt.is_none() {
            let due = self
                .started_at
                .map_or(now, |started_at| started_at.after(self.timing.renew_interval()));
            if now < due {
                return Ok(RenewalOp::Wait { until: due });
            }
        }
        let attempt =
            self.attempt.get_or_insert(Attempt { started_at: now, outcome_unknown: false });
        let incarnation = self.incarnation;
        Ok(match (attempt.outcome_unknown, self.beat) {
            (true, _) => RenewalOp::Read { incarnation },
            (false, Beat(0)) => RenewalOp::Register { incarnation },
            (false, from) => RenewalOp::Beat { incarnation, from },
        })
    }

    /// Handles the result of the operation returned by [`Renewal::next`].
    ///
    /// # Errors
    /// Fails if the lease has been revoked.
    pub fn on(&mut self, result: RenewalResult) -> Result<(), LeaseRevoked> {
        self.check()?;
        let Some(attempt) = &mut self.attempt else { return Ok(()) };
        match result {
            RenewalResult::Cas(Cas::Applied) => self.confirm(),
            // Read the row after a rejection too, because an earlier attempt of ours may have
            // caused it.
            RenewalResult::Cas(Cas::Refused) | RenewalResult::Unknown => {
                attempt.outcome_unknown = true
            }
            RenewalResult::Row(Some(row)) if !row.broken && row.beat == self.beat.next() => {
                self.confirm()
            }
            RenewalResult::Row(Some(row)) if !row.broken && row.beat == self.beat => {
                attempt.outcome_unknown = false
            }
            RenewalResult::Row(None) if self.beat == Beat(0) => attempt.outcome_unknown = false,
            RenewalResult::Row(_) => self.revoked = true,
        }
        self.check()
    }

    /// Returns the grant from the last confirmed heartbeat.
    #[must_use]
    pub fn grant(&self) -> Option<LeaseGrant> {
        let started_at = self.started_at.filter(|_| !self.revoked)?;
        Some(LeaseGrant {
            incarnation: self.incarnation,
            until: started_at.after(self.timing.valid_for()),
        })
    }

    #[must_use]
    pub fn beat(&self) -> Beat {
        self.beat
    }

    /// Returns whether the first heartbeat is confirmed and the lease is not revoked. Only then may
    /// the process claim shards.
    #[must_use]
    pub fn is_registered(&self) -> bool {
        self.beat > Beat(0) && !self.revoked
    }

    fn confirm(&mut self) {
        if let Some(attempt) = self.attempt.take() {
            self.beat = self.beat.next();
            self.started_at = Some(attempt.started_at);
        }
    }

    fn check(&self) -> Result<(), LeaseRevoked> {
        if self.revoked { Err(LeaseRevoked { beat: self.beat }) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::shard::core_lease::ClockError;

    const INCARNATION: Nonce = Nonce(3);

    fn at(ms: u64) -> Uptime {
        Uptime(Duration::from_millis(ms))
    }

    fn row(beat: u64, broken: bool) -> RenewalResult {
        let node = "r1/core/1".parse().unwrap();
        RenewalResult::Row(Some(CoreLease {
            node,
            incarnation: INCARNATION,
            beat: Beat(beat),
            broken,
        }))
    }

    fn until(renewal: &Renewal) -> Option<Uptime> {
        renewal.grant().map(|grant| grant.until)
    }

    /// Returns a 9 s lease with a 1 s margin, registered at 100 ms.
    fn registered() -> Renewal {
        let clocks = ClockError { rate_ppm_max: 1_000, granularity: Duration::from_millis(1) };
        let timing = Timing::new(Duration::from_secs(9), Duration::from_secs(1), clocks).unwrap();
        let mut renewal = Renewal::new(INCARNATION, timing);
        assert_eq!((until(&renewal), renewal.is_registered()), (None, false));
        assert_eq!(renewal.next(at(100)), Ok(RenewalOp::Register { incarnation: INCARNATION }));
        renewal.on(RenewalResult::Cas(Cas::Applied)).unwrap();
        assert!(renewal.is_registered());
        renewal
    }

    #[test]
    fn a_lease_is_measured_from_before_the_first_attempt_and_not_from_the_response() {
        let mut renewal = registered();
        assert_eq!(until(&renewal), Some(at(8_100)));
        assert_eq!(renewal.next(at(200)), Ok(RenewalOp::Wait { until: at(3_100) }));
        assert_eq!(
            renewal.next(at(3_100)),
            Ok(RenewalOp::Beat { incarnation: INCARNATION, from: Beat(1) })
        );
        // The write took effect but the response was lost. The second read confirms it.
        renewal.on(RenewalResult::Unknown).unwrap();
        assert_eq!(renewal.next(at(7_000)), Ok(RenewalOp::Read { incarnation: INCARNATION }));
        renewal.on(RenewalResult::Unknown).unwrap();
        assert_eq!(renewal.next(at(7_500)), Ok(RenewalOp::Read { incarnation: INCARNATION }));
        assert_eq!(
            until(&renewal),
            Some(at(8_100)),
            "the old expiry applies until the renewal is confirmed"
        );
        renewal.on(row(2, false)).unwrap();
        assert_eq!(until(&renewal), Some(at(11_100)));
    }

    #[test]
    fn an_attempt_that_did_not_take_effect_is_retried_with_the_same_heartbeat() {
        let mut renewal = registered();
        assert_eq!(
            renewal.next(at(4_000)),
            Ok(RenewalOp::Beat { incarnation: INCARNATION, from: Beat(1) })
        );
        renewal.on(RenewalResult::Unknown).unwrap();
        assert_eq!(renewal.next(at(5_000)), Ok(RenewalOp::Read { incarnation: INCARNATION }));
        renewal.on(row(1, false)).unwrap();
        assert_eq!(
            renewal.next(at(6_000)),
            Ok(RenewalOp::Beat { incarnation: INCARNATION, from: Beat(1) })
        );
        renewal.on(RenewalResult::Cas(Cas::Refused)).unwrap();
        assert_eq!(
            renewal.next(at(6_500)),
            Ok(RenewalOp::Read { incarnation: INCARNATION }),
            "the first attempt took effect after all"
        );
        renewal.on(row(2, false)).unwrap();
        assert_eq!(until(&renewal), Some(at(12_000)));
    }

    #[test]
    fn an_expired_lease_can_be_renewed_unless_it_was_revoked() {
        let mut renewal = registered();
        assert_eq!(
            renewal.next(at(60_000)),
            Ok(RenewalOp::Beat { incarnation: INCARNATION, from: Beat(1) })
        );
        renewal.on(RenewalResult::Cas(Cas::Applied)).unwrap();
        assert_eq!(until(&renewal), Some(at(68_000)));
    }

    #[test]
    fn a_revoked_incarnation_acknowledges_nothing_more() {
        for found in [row(1, true), row(2, true), RenewalResult::Row(None), row(7, false)] {
            let mut renewal = registered();
            renewal.next(at(4_000)).unwrap();
            renewal.on(RenewalResult::Cas(Cas::Refused)).unwrap();
            let revoked = LeaseRevoked { beat: Beat(1) };
            assert_eq!(renewal.on(found), Err(revoked));
            assert_eq!((until(&renewal), renewal.is_registered()), (None, false));
            assert_eq!(renewal.next(at(4_100)), Err(revoked));
            assert_eq!(renewal.on(RenewalResult::Cas(Cas::Applied)), Err(revoked), "for ever");
        }
    }

    #[test]
    fn a_registration_with_unknown_outcome_is_resolved_by_a_read() {
        let mut renewal = Renewal::new(INCARNATION, registered().timing);
        renewal.next(at(100)).unwrap();
        renewal.on(RenewalResult::Unknown).unwrap();
        assert_eq!(renewal.next(at(900)), Ok(RenewalOp::Read { incarnation: INCARNATION }));
        renewal.on(RenewalResult::Row(None)).unwrap();
        assert_eq!(renewal.next(at(950)), Ok(RenewalOp::Register { incarnation: INCARNATION }));
        renewal.on(RenewalResult::Cas(Cas::Refused)).unwrap();
        renewal.on(row(1, false)).unwrap();
        assert_eq!(until(&renewal), Some(at(8_100)));
    }
}
