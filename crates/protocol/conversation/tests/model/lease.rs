//! Model checks of the timed lease. They show that rules L1-L7 are sufficient, and that each is
//! necessary.
//!
//! The shard has single-region durability and every claimant is in another region, so no owner sees
//! a successor's fence. Unlike in `across.rs`, all regions share the log. A takeover thus loses
//! an acknowledged row only if the lease failed to stop the previous owner.
//!
//! In addition to the races in `main.rs`, they cover a zombie whose lease has expired, a pause
//! between an append and the clock read, a renewal that races with a claim, a renewal, revocation
//! or release with an unknown outcome, and an owner that releases its shard.

use crate::world::{Bounds, Mutant, Timed};
use crate::{assert_caught, assert_safe, bounds, is_full_run};

const TIMED: Timed = Timed { ticks: 3, beats: 2, mixed: false, releases: false };

fn timed(slots: u64, epochs: u64, claimants: usize) -> Bounds {
    Bounds { timed: Some(TIMED), ..bounds(slots, epochs, claimants) }
}

fn with_timed(bounds: Bounds, change: impl FnOnce(&mut Timed)) -> Bounds {
    let mut timed = TIMED;
    change(&mut timed);
    Bounds { timed: Some(timed), ..bounds }
}

/// Returns bounds with enough time for two consecutive takeovers.
fn long(slots: u64) -> Bounds {
    with_timed(timed(slots, 3, 3), |timed| timed.ticks = 4)
}

#[test]
fn lease_invariants_hold_with_one_slot_and_two_epochs() {
    assert_safe(timed(1, 2, 2));
}

#[test]
fn lease_invariants_hold_with_two_slots_and_two_epochs() {
    assert_safe(timed(2, 2, 2));
}

#[test]
fn lease_invariants_hold_with_one_slot_and_three_epochs() {
    assert_safe(long(1));
}

#[test]
fn claiming_a_released_shard_without_waiting_is_safe() {
    assert_safe(with_timed(timed(1, 2, 2), |timed| timed.releases = true));
}

#[test]
fn terms_with_and_without_a_timed_lease_can_be_mixed() {
    assert_safe(with_timed(timed(1, 2, 2), |timed| timed.mixed = true));
}

#[test]
fn lease_invariants_hold_without_state_reduction() {
    assert_safe(Bounds { reduced: false, ..timed(1, 2, 2) });
}

#[test]
fn lease_invariants_hold_with_larger_bounds() {
    if is_full_run() {
        assert_safe(with_timed(timed(3, 2, 2), |timed| timed.beats = 3));
        assert_safe(long(2));
        assert_safe(with_timed(timed(1, 3, 3), |timed| (timed.ticks, timed.beats) = (6, 3)));
        assert_safe(with_timed(long(1), |timed| (timed.ticks, timed.mixed) = (4, true)));
        assert_safe(with_timed(timed(2, 2, 2), |timed| {
            (timed.mixed, timed.releases) = (true, true)
        }));
        assert_safe(with_timed(timed(1, 3, 3), |timed| (timed.ticks, timed.releases) = (4, true)));
    }
}

#[test]
fn reading_the_clock_before_the_append_acknowledges_lost_rows() {
    assert_caught(Mutant::StaleClockAtAck, timed(1, 2, 2));
}

#[test]
fn a_lease_measured_from_the_reply_outlasts_the_claimants_wait() {
    assert_caught(Mutant::LeaseTimedFromReply, with_timed(timed(1, 2, 2), |timed| timed.ticks = 4));
}

#[test]
fn a_claimant_that_skips_the_margin_claims_too_early() {
    assert_caught(Mutant::WaitOmitsMargin, timed(1, 2, 2));
}

#[test]
fn a_margin_smaller_than_the_clock_drift_is_unsafe() {
    assert_caught(Mutant::MarginTooSmall, with_timed(timed(1, 2, 2), |timed| timed.ticks = 5));
}

#[test]
fn a_renewal_that_ignores_revocation_revives_a_zombie() {
    assert_caught(Mutant::RenewalIgnoresRevocation, timed(1, 2, 2));
}

#[test]
fn a_claim_that_ignores_a_renewal_takes_a_shard_from_a_live_owner() {
    assert_caught(Mutant::ClaimIgnoresRenewal, timed(1, 2, 2));
}

#[test]
fn a_wait_measured_from_sending_the_read_is_too_short() {
    assert_caught(Mutant::WaitTimedFromRequest, timed(1, 2, 2));
}

#[test]
fn a_retried_renewal_that_restarts_the_lease_outlasts_the_wait() {
    assert_caught(Mutant::LeaseTimedFromRetry, with_timed(timed(1, 2, 2), |timed| timed.ticks = 4));
}

#[test]
fn a_reused_beat_hides_a_renewal() {
    assert_caught(Mutant::RenewalKeepsCounter, timed(1, 2, 2));
}

#[test]
fn acknowledging_after_a_release_loses_rows() {
    assert_caught(
        Mutant::AckAfterRelease,
        with_timed(timed(1, 2, 2), |timed| timed.releases = true),
    );
}

#[test]
fn a_tail_read_during_the_wait_misses_an_acknowledged_row() {
    assert_caught(Mutant::TailReadBeforeLeaseExpiry, timed(1, 2, 2));
}

#[test]
fn a_claimant_that_follows_its_own_fence_mode_replaces_an_owner_that_has_no_lease() {
    assert_caught(
        Mutant::PreviousFenceModeIgnored,
        with_timed(timed(1, 2, 2), |timed| timed.mixed = true),
    );
}

#[test]
fn with_leases_acknowledging_out_of_order_loses_rows_after_a_hole() {
    assert_caught(Mutant::AcksOutOfOrder, timed(2, 2, 2));
}

#[test]
fn with_leases_a_tail_that_is_not_rewritten_is_lost_in_the_next_takeover() {
    assert_caught(Mutant::NoRewrite, long(1));
}

#[test]
fn with_leases_an_unconditional_seal_truncates_committed_rows() {
    assert_caught(Mutant::SealNotConditional, long(1));
}
