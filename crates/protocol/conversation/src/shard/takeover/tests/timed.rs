//! Tests for takeovers from owners that acknowledge under a timed lease, and for takeovers across
//! regions.

use std::time::Duration;

use super::*;
use crate::shard::Fork;
use crate::shard::core_lease::{Beat, ClockError, CoreLease, Timing, Uptime};
use crate::shard::lease::Acting;

const HOME: RegionId = RegionId(1);
const AWAY: RegionId = RegionId(2);

fn secs(s: u64) -> Uptime {
    Uptime(Duration::from_secs(s))
}

/// Returns a claimant with a 9 s lease and a 1 s margin.
fn timed(region: RegionId, durability: Durability) -> Claimant {
    let clocks = ClockError { rate_ppm_max: 1_000, granularity: Duration::from_millis(1) };
    let timing = Timing::new(Duration::from_secs(9), Duration::from_secs(1), clocks).unwrap();
    let incarnation = Some(Incarnation { nonce: Nonce(70), timing });
    Claimant { nonce: OWN_NONCE, region, durability, fence_mode: FenceMode::Lease, incarnation }
}

fn core(node: &str, incarnation: u128) -> CoreLease {
    CoreLease {
        node: node.parse().unwrap(),
        incarnation: Nonce(incarnation),
        beat: Beat(4),
        broken: false,
    }
}

/// Returns a lease row for epoch 2 in lease mode, sealed at slot 2 in the home region.
fn home() -> Lease {
    let acting = Some(Acting { region: HOME, fence_mode: FenceMode::Lease });
    Lease { fence_mode: FenceMode::Lease, acting, ..lease() }
}

/// Starts a takeover of a single-region shard with this lease row from another region.
fn cross_region(lease: &Lease) -> Result<Takeover, TakeoverError> {
    Takeover::from_lease(lease, timed(AWAY, Durability::Region))
}

fn revoke(takeover: &mut Takeover, region: RegionId, heartbeats: &[CoreLease]) {
    assert_eq!(takeover.next(), Some(Op::ReadCores { region }));
    takeover.on(OpResult::Cores { leases: heartbeats.to_vec(), replied_at: secs(100) }).unwrap();
    assert_eq!(takeover.next(), Some(Op::WaitUntil { until: secs(110) }));
    takeover.on(OpResult::Clock(secs(110))).unwrap();
    let heartbeats = heartbeats.iter().map(|core| (core.incarnation, core.beat)).collect();
    assert_eq!(takeover.next(), Some(Op::RevokeCores { region, heartbeats }));
    takeover.on(OpResult::Cas(Cas::Applied)).unwrap();
}

fn claim(takeover: &mut Takeover, observed: &Lease) -> Lease {
    let claim =
        Op::Claim { observed: observed.epoch, nonce: OWN_NONCE, fence_mode: FenceMode::Lease };
    assert_eq!(takeover.next(), Some(claim));
    takeover.on(OpResult::Cas(Cas::Applied)).unwrap();
    let me: NodeId = format!("r{}/core/9", takeover.claimant.region.0).parse().unwrap();
    let claimed = observed.claimed(observed.epoch, &me, OWN_NONCE, FenceMode::Lease).unwrap();
    takeover.on(OpResult::Lease(claimed.clone())).unwrap();
    claimed
}

#[test]
fn a_superseded_claimant_stops_waiting_for_the_leases_of_live_cores() {
    let mut takeover = cross_region(&Lease { released: Some(Slot(4)), ..home() }).unwrap();
    let claimed = claim(&mut takeover, &home());
    let leases = vec![core("r1/core/1", 5)];
    takeover.on(OpResult::Cores { leases, replied_at: secs(100) }).unwrap();
    takeover.on(OpResult::Clock(secs(110))).unwrap();
    takeover.on(OpResult::Cas(Cas::Refused)).unwrap();
    assert_eq!(takeover.next(), Some(Op::ReadLease));
    let newer = claimed.claimed(claimed.epoch, &node(), Nonce(9), FenceMode::Lease).unwrap();
    assert!(matches!(takeover.on(OpResult::Lease(newer)), Err(TakeoverError::Superseded { .. })));
}

#[test]
fn the_lease_row_is_reread_if_the_owner_is_alive_since_it_may_have_released_the_shard() {
    let mut takeover = cross_region(&home()).unwrap();
    takeover
        .on(OpResult::Cores { leases: vec![core("r1/core/1", 5)], replied_at: secs(100) })
        .unwrap();
    takeover.on(OpResult::Clock(secs(110))).unwrap();
    takeover.on(OpResult::Cas(Cas::Refused)).unwrap();
    assert_eq!(takeover.next(), Some(Op::ReadLease));
    takeover.on(OpResult::Lease(Lease { released: Some(Slot(4)), ..home() })).unwrap();
    assert!(matches!(takeover.next(), Some(Op::Claim { .. })));
}

#[test]
fn a_claimant_without_a_timed_lease_cannot_take_over_from_an_owner_with_one() {
    let untimed = |region, durability| Claimant::untimed(OWN_NONCE, region, durability);
    assert_eq!(
        Takeover::from_lease(&home(), untimed(AWAY, Durability::Region)),
        Err(TakeoverError::NoTimedLease)
    );
    let mut takeover = Takeover::new(untimed(AWAY, Durability::Region));
    assert_eq!(takeover.on(OpResult::Lease(home())), Err(TakeoverError::NoTimedLease));
    assert!(
        Takeover::from_lease(&home(), untimed(HOME, Durability::Region)).is_ok(),
        "inside the region the fence is enough"
    );
    let acting = Some(Acting { region: HOME, fence_mode: FenceMode::Read });
    let read_fenced = Lease { acting, ..home() };
    assert_eq!(
        cross_region(&read_fenced),
        Err(TakeoverError::Untimed { region: HOME }),
        "nothing could prove that it has stopped"
    );
    assert!(
        cross_region(&Lease { released: Some(Slot(2)), ..read_fenced }).is_ok(),
        "the owner released the shard"
    );
}

#[test]
fn a_takeover_within_the_region_revokes_no_leases() {
    let mut takeover = Takeover::from_lease(&home(), timed(HOME, Durability::Region)).unwrap();
    claim(&mut takeover, &home());
    takeover.on(OpResult::Fenced).unwrap();
    assert_eq!(takeover.next(), Some(Op::ReadMarks { cross_region: false }));
}

#[test]
fn a_takeover_from_another_region_revokes_all_leases_and_reports_the_loss() {
    let mut takeover = cross_region(&home()).unwrap();
    revoke(&mut takeover, HOME, &[core("r1/core/1", 5), core("r1/core/2", 6)]);
    claim(&mut takeover, &home());
    takeover.on(OpResult::Fenced).unwrap();
    assert_eq!(takeover.next(), Some(Op::ReadMarks { cross_region: true }));
    takeover.on(OpResult::Marks { checkpoint: Some(at(2, 2)), committed: Some(at(2, 9)) }).unwrap();
    takeover.on(OpResult::Tail(vec![row(2, 2), row(2, 3), row(2, 5)])).unwrap();
    takeover.on(OpResult::Rewritten).unwrap();
    assert_eq!(
        takeover.next(),
        Some(Op::Seal { epoch: Epoch(3), nonce: OWN_NONCE, start: Slot(4) })
    );
    takeover.on(OpResult::Unknown).unwrap();
    let sealed = home()
        .claimed(Epoch(2), &"r2/core/9".parse().unwrap(), OWN_NONCE, FenceMode::Lease)
        .unwrap();
    let sealed = sealed.sealed_at(Durability::Region, Epoch(3), OWN_NONCE, Slot(4)).unwrap();
    takeover.on(OpResult::Lease(sealed.clone())).unwrap();
    let term = takeover.finished().unwrap();
    assert_eq!(term.ack_by, AckBy::FenceAndLease);
    assert_eq!(term.incarnation, Some(Nonce(70)));
    assert_eq!(term.loss, Some(Loss { from: HOME, frames_min: 5 }), "slots 4 to 8");
    assert_eq!(term.forks, sealed.forks);
    let old = Starts::from_iter([(Epoch(2), Slot(2))]);
    assert_eq!(term.forks, [Fork { epoch: Epoch(3), start: Slot(4), from: HOME, old }]);
}

#[test]
fn a_mark_of_an_older_term_proves_no_loss_beyond_what_that_term_kept() {
    let mut takeover = cross_region(&home()).unwrap();
    revoke(&mut takeover, HOME, &[core("r1/core/1", 5)]);
    claim(&mut takeover, &home());
    takeover.on(OpResult::Fenced).unwrap();
    // Epoch 1 acknowledged up to slot 9, but epoch 2 kept only two of those slots.
    takeover.on(OpResult::Marks { checkpoint: None, committed: Some(at(1, 9)) }).unwrap();
    takeover.on(OpResult::Tail(vec![row(1, 0)])).unwrap();
    takeover.on(OpResult::Rewritten).unwrap();
    takeover.on(OpResult::Cas(Cas::Applied)).unwrap();
    assert_eq!(takeover.finished().unwrap().loss, Some(Loss { from: HOME, frames_min: 1 }));
}

#[test]
fn after_a_release_the_other_region_waits_for_rows_to_replicate() {
    let released = Lease { released: Some(Slot(4)), ..home() };
    let mut takeover = cross_region(&released).unwrap();
    claim(&mut takeover, &released);
    takeover.on(OpResult::Fenced).unwrap();
    takeover.on(OpResult::Marks { checkpoint: Some(at(2, 2)), committed: None }).unwrap();
    takeover.on(OpResult::Tail(vec![row(2, 2)])).unwrap();
    assert_eq!(takeover.next(), Some(Op::ReadMarks { cross_region: true }), "slot 3 is missing");
    let mut rebuilt = takeover.clone();
    rebuilt.on(OpResult::Marks { checkpoint: Some(at(2, 4)), committed: None }).unwrap();
    rebuilt.on(OpResult::Tail(vec![])).unwrap();
    let seal = Op::Seal { epoch: Epoch(3), nonce: OWN_NONCE, start: Slot(4) };
    assert_eq!(rebuilt.next(), Some(seal), "the follower has advanced past the missing row");
    takeover.on(OpResult::Marks { checkpoint: Some(at(2, 3)), committed: None }).unwrap();
    assert_eq!(takeover.next(), Some(Op::ReadTail { from: Slot(3), limit: TAIL_PAGE_ROWS }));
    takeover.on(OpResult::Tail(vec![row(2, 3)])).unwrap();
    takeover.on(OpResult::Rewritten).unwrap();
    takeover.on(OpResult::Cas(Cas::Applied)).unwrap();
    let term = takeover.finished().unwrap();
    assert_eq!((term.start, term.loss, term.forks), (Slot(4), None, vec![]));
}

#[test]
fn leases_of_a_region_that_sealed_just_before_the_claim_are_revoked_before_the_log_is_read() {
    // The home region has sealed. A core in the other region has claimed since, and seals just
    // before our claim.
    let unsealed = home()
        .claimed(Epoch(2), &"r2/core/1".parse().unwrap(), Nonce(9), FenceMode::Lease)
        .unwrap();
    let mut takeover = Takeover::from_lease(&unsealed, timed(HOME, Durability::Region)).unwrap();
    let sealed = unsealed.sealed_at(Durability::Region, Epoch(3), Nonce(9), Slot(3)).unwrap();
    claim(&mut takeover, &sealed);
    revoke(&mut takeover, AWAY, &[core("r2/core/1", 5)]);
    assert_eq!(takeover.next(), Some(Op::WriteFence { epoch: Epoch(4) }));
}

#[test]
fn a_release_cancelled_by_a_seal_no_longer_applies() {
    let released = Lease { released: Some(Slot(4)), ..home() };
    let unsealed = released
        .claimed(Epoch(2), &"r1/core/2".parse().unwrap(), Nonce(9), FenceMode::Lease)
        .unwrap();
    let mut takeover = cross_region(&unsealed).unwrap();
    let sealed = unsealed.sealed_at(Durability::Region, Epoch(3), Nonce(9), Slot(4)).unwrap();
    claim(&mut takeover, &sealed);
    revoke(&mut takeover, HOME, &[core("r1/core/2", 5)]);
    assert_eq!(takeover.next(), Some(Op::WriteFence { epoch: Epoch(4) }));
}
