//! Ensures that owners which acknowledge under a timed lease have stopped (L4).
//!
//! The revoker lists the incarnations, waits until each observed lease must have expired on its
//! owner's clock, and revokes each one on condition that it has not been renewed. A renewal shows
//! that the owner is alive, and the procedure starts over.

use std::mem;

use wire::RegionId;

use super::core_lease::{Beat, CoreLease, Timing, Uptime};
use super::lease::{Cas, Nonce};
use super::takeover::{Op, OpResult, TakeoverError};

/// The lease revocation state machine for one takeover.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct LeaseRevoker {
    /// All incarnations of all cores in this region are revoked, because there is no way to
    /// determine from outside which of them still acknowledges under an older term (R1).
    region: RegionId,
    timing: Timing,
    step: Step,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Step {
    Read,
    Wait { until: Uptime, heartbeats: Vec<(Nonce, Beat)> },
    Revoke { heartbeats: Vec<(Nonce, Beat)> },
    Done,
}

impl LeaseRevoker {
    pub(super) fn new(region: RegionId, timing: Timing) -> Self {
        Self { region, timing, step: Step::Read }
    }

    /// Returns the next operation, or `None` once all leases are revoked.
    pub(super) fn next(&self) -> Option<Op> {
        let region = self.region;
        Some(match &self.step {
            Step::Read => Op::ReadCores { region },
            Step::Wait { until, .. } => Op::WaitUntil { until: *until },
            Step::Revoke { heartbeats } => {
                Op::RevokeCores { region, heartbeats: heartbeats.clone() }
            }
            Step::Done => return None,
        })
    }

    pub(super) fn on(&mut self, result: OpResult) -> Result<(), TakeoverError> {
        let step = mem::replace(&mut self.step, Step::Read);
        self.step = match (step, result) {
            (Step::Read, OpResult::Cores { leases, replied_at }) => {
                self.start_wait(leases, replied_at)
            }
            (Step::Wait { until, heartbeats }, OpResult::Clock(now)) if now >= until => {
                Step::Revoke { heartbeats }
            }
            (Step::Revoke { .. }, OpResult::Cas(Cas::Applied)) => Step::Done,
            // A lease was renewed or the outcome is unknown, so both the read and the wait must be
            // repeated.
            (Step::Revoke { .. }, OpResult::Cas(Cas::Refused) | OpResult::Unknown) => Step::Read,
            (step @ Step::Wait { .. }, OpResult::Clock(_)) | (step, OpResult::Unknown) => step,
            (_, _) => return Err(TakeoverError::UnexpectedResult),
        };
        Ok(())
    }

    fn start_wait(&self, leases: Vec<CoreLease>, replied_at: Uptime) -> Step {
        let active =
            leases.into_iter().filter(|lease| !lease.broken && lease.node.region == self.region);
        let heartbeats: Vec<_> = active.map(|lease| (lease.incarnation, lease.beat)).collect();
        if heartbeats.is_empty() {
            return Step::Done;
        }
        Step::Wait { until: replied_at.after(self.timing.claim_wait()), heartbeats }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::shard::core_lease::ClockError;

    const REGION: RegionId = RegionId(1);

    fn timing() -> Timing {
        let clocks = ClockError { rate_ppm_max: 0, granularity: Duration::ZERO };
        Timing::new(Duration::from_secs(9), Duration::from_secs(1), clocks).unwrap()
    }

    fn at(s: u64) -> Uptime {
        Uptime(Duration::from_secs(s))
    }

    fn core(name: &str, incarnation: u128, beat: u64, broken: bool) -> CoreLease {
        CoreLease {
            node: format!("r1/core/{name}").parse().unwrap(),
            incarnation: Nonce(incarnation),
            beat: Beat(beat),
            broken,
        }
    }

    fn supply_leases(lease_revoker: &mut LeaseRevoker, leases: Vec<CoreLease>, s: u64) {
        assert_eq!(lease_revoker.next(), Some(Op::ReadCores { region: REGION }));
        lease_revoker.on(OpResult::Cores { leases, replied_at: at(s) }).unwrap();
    }

    #[test]
    fn every_incarnation_in_a_region_is_revoked_after_the_wait() {
        let mut lease_revoker = LeaseRevoker::new(REGION, timing());
        lease_revoker.on(OpResult::Unknown).unwrap();
        supply_leases(
            &mut lease_revoker,
            vec![core("a", 1, 5, false), core("a", 2, 1, true), core("b", 3, 7, false)],
            100,
        );
        assert_eq!(lease_revoker.next(), Some(Op::WaitUntil { until: at(110) }));
        lease_revoker.on(OpResult::Clock(at(109))).unwrap();
        assert_eq!(lease_revoker.next(), Some(Op::WaitUntil { until: at(110) }), "not yet");
        lease_revoker.on(OpResult::Clock(at(110))).unwrap();
        let heartbeats = vec![(Nonce(1), Beat(5)), (Nonce(3), Beat(7))];
        assert_eq!(lease_revoker.next(), Some(Op::RevokeCores { region: REGION, heartbeats }));
        lease_revoker.on(OpResult::Cas(Cas::Applied)).unwrap();
        assert_eq!(lease_revoker.next(), None);
    }

    #[test]
    fn a_renewed_lease_restarts_the_wait() {
        for refused in [OpResult::Cas(Cas::Refused), OpResult::Unknown] {
            let mut lease_revoker = LeaseRevoker::new(REGION, timing());
            supply_leases(
                &mut lease_revoker,
                vec![core("a", 1, 5, false), core("b", 3, 7, false)],
                100,
            );
            lease_revoker.on(OpResult::Clock(at(110))).unwrap();
            lease_revoker.on(refused).unwrap();
            supply_leases(
                &mut lease_revoker,
                vec![core("a", 1, 6, false), core("b", 3, 7, true)],
                111,
            );
            assert_eq!(lease_revoker.next(), Some(Op::WaitUntil { until: at(121) }));
            lease_revoker.on(OpResult::Clock(at(121))).unwrap();
            let heartbeats = vec![(Nonce(1), Beat(6))];
            assert_eq!(lease_revoker.next(), Some(Op::RevokeCores { region: REGION, heartbeats }));
        }
    }

    #[test]
    fn leases_that_are_already_revoked_need_no_wait() {
        let mut lease_revoker = LeaseRevoker::new(REGION, timing());
        supply_leases(&mut lease_revoker, vec![core("a", 1, 5, true)], 0);
        assert_eq!(lease_revoker.next(), None, "no lease is left to wait for");
    }
}
