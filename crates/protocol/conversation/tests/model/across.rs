//! Model checks of single-region durability across two regions. They show that rules R1-R8 are
//! sufficient, and that each is necessary.
//!
//! The races covered are:
//! - two claimants in different regions;
//! - a second cross-region takeover during the first;
//! - a zombie owner in a lost region, with a good or a bad clock;
//! - a dedupe row that arrives before its log row;
//! - a term that seals between a claimant's read of the lease row and its claim;
//! - a release that races with a claim;
//! - an owner that crashes during a salvage.

use std::time::Instant;

use crate::regions::{Bounds, Mutant, World};
use crate::search::{self, Outcome};
use crate::{format_trace, is_full_run, seed};

const HOME: usize = 0;
const AWAY: usize = 1;

fn bounds(slots: u64, messages: usize, claimants: &'static [usize]) -> Bounds {
    let epochs = claimants.len() as u64;
    Bounds {
        slots,
        epochs,
        messages,
        claimants,
        bad_clock: false,
        releases: false,
        forgetful: false,
        reader: None,
    }
}

fn world(bounds: Bounds, mutant: Option<Mutant>) -> World {
    let node = |(n, site): (usize, &usize)| format!("r{}/core/{n}", site + 1).parse().unwrap();
    World { bounds, mutant, nodes: bounds.claimants.iter().enumerate().map(node).collect() }
}

fn assert_safe(bounds: Bounds) {
    let started = Instant::now();
    let outcome = search::search(&world(bounds, None), 100_000_000);
    let Outcome { states, steps, depth, goals, violation } = outcome;
    println!(
        "{bounds:?}: {states} states, {steps} steps, depth {depth}, {:.1} s",
        started.elapsed().as_secs_f32()
    );
    if let Some(violation) = violation {
        panic!("{}\n{}", violation.message, format_trace(&violation.trace));
    }
    assert!(goals > 0, "no goal state was reached");
}

fn assert_caught(mutant: Mutant, bounds: Bounds) {
    let outcome = search::search(&world(bounds, Some(mutant)), 20_000_000);
    let violation = outcome
        .violation
        .unwrap_or_else(|| panic!("{mutant:?} was not caught in {} states", outcome.states));
    let (steps, states) = (violation.trace.len(), outcome.states);
    println!(
        "{mutant:?}: caught in {steps} steps ({states} states): {}\n{}",
        violation.message,
        format_trace(&violation.trace)
    );
}

#[test]
fn a_cross_region_takeover_and_its_salvage_are_safe() {
    assert_safe(bounds(2, 1, &[HOME, AWAY]));
    assert_safe(bounds(4, 2, &[HOME, AWAY]));
}

#[test]
fn a_second_takeover_during_the_first_is_safe() {
    assert_safe(bounds(2, 1, &[HOME, AWAY, AWAY]));
    assert_safe(bounds(2, 1, &[HOME, HOME, AWAY]));
}

#[test]
fn failover_and_failback_are_safe() {
    assert_safe(bounds(3, 1, &[HOME, AWAY, HOME]));
}

#[test]
fn everything_is_salvaged_even_with_a_bad_clock() {
    assert_safe(Bounds { bad_clock: true, ..bounds(3, 2, &[HOME, AWAY]) });
    assert_safe(Bounds { bad_clock: true, ..bounds(2, 1, &[HOME, AWAY, AWAY]) });
}

#[test]
fn a_planned_cross_region_handover_is_safe() {
    assert_safe(Bounds { releases: true, ..bounds(3, 2, &[HOME, AWAY]) });
    assert_safe(Bounds { releases: true, ..bounds(2, 1, &[HOME, AWAY, AWAY]) });
}

#[test]
fn deduplicating_only_from_the_store_is_safe() {
    assert_safe(Bounds { forgetful: true, ..bounds(3, 2, &[HOME, AWAY]) });
    assert_safe(Bounds { forgetful: true, ..bounds(3, 1, &[HOME, AWAY, AWAY]) });
}

#[test]
fn consumers_in_either_region_are_safe() {
    for reader in [HOME, AWAY] {
        assert_safe(Bounds { reader: Some(reader), ..bounds(3, 2, &[HOME, AWAY]) });
    }
}

#[test]
fn cross_region_invariants_hold_with_larger_bounds() {
    if is_full_run() {
        assert_safe(bounds(4, 2, &[HOME, AWAY, AWAY]));
        assert_safe(bounds(2, 1, &[HOME, HOME, AWAY, AWAY]));
        assert_safe(Bounds { bad_clock: true, ..bounds(4, 2, &[HOME, AWAY, AWAY]) });
        assert_safe(Bounds { releases: true, ..bounds(4, 2, &[HOME, AWAY, AWAY]) });
        assert_safe(Bounds { reader: Some(AWAY), ..bounds(3, 1, &[HOME, AWAY, HOME]) });
        assert_safe(Bounds {
            bad_clock: true,
            reader: Some(HOME),
            ..bounds(3, 1, &[HOME, AWAY, AWAY])
        });
    }
}

/// Set `HEARTH_SEED` to reproduce a failed walk.
#[test]
fn cross_region_invariants_hold_on_random_walks() {
    let seed = seed();
    let walks = if is_full_run() { 200_000 } else { 2_000 };
    let all = Bounds {
        bad_clock: false,
        releases: true,
        reader: Some(AWAY),
        ..bounds(4, 2, &[HOME, HOME, AWAY, AWAY])
    };
    for bounds in [all, Bounds { bad_clock: true, forgetful: true, reader: Some(HOME), ..all }] {
        println!("HEARTH_SEED={seed}: {walks} walks, {bounds:?}");
        let (steps, goals, violation) = search::walk(&world(bounds, None), seed, walks);
        if let Some(violation) = violation {
            panic!("{}\n{}", violation.message, format_trace(&violation.trace));
        }
        println!("  {steps} steps, {goals} walks reached a goal");
        assert!(goals > 0, "no goal state was reached");
    }
}

#[test]
fn counting_an_unsealed_claim_hides_the_previous_region() {
    assert_caught(Mutant::UnsealedClaimSetsRegion, bounds(2, 1, &[HOME, AWAY, AWAY]));
}

#[test]
fn revoking_only_the_current_lease_lets_an_earlier_owner_acknowledge() {
    assert_caught(Mutant::OnlyCurrentLeaseRevoked, bounds(2, 1, &[HOME, HOME, AWAY]));
}

#[test]
fn listing_cores_before_reading_the_epoch_misses_a_new_core() {
    assert_caught(Mutant::CoresListedBeforeLeaseRead, bounds(2, 1, &[HOME, HOME, AWAY]));
}

#[test]
fn without_the_lease_check_the_old_region_acknowledges_void_rows() {
    assert_caught(Mutant::NoLeaseCheck, bounds(2, 1, &[HOME, AWAY]));
}

#[test]
fn without_the_regional_fence_a_local_zombie_acknowledges_void_rows() {
    assert_caught(Mutant::NoLocalFence, bounds(2, 1, &[HOME, HOME]));
}

#[test]
fn trusting_unvalidated_dedupe_rows_loses_messages() {
    assert_caught(Mutant::DedupeRowsNotValidated, bounds(2, 1, &[HOME, AWAY]));
}

#[test]
fn stamping_dedupe_rows_by_wall_clock_appends_twice() {
    assert_caught(
        Mutant::WallClockStamps,
        Bounds { forgetful: true, ..bounds(3, 1, &[HOME, AWAY, AWAY]) },
    );
}

#[test]
fn a_salvage_without_deduplication_appends_twice() {
    assert_caught(Mutant::NoDedupeInSalvage, bounds(3, 1, &[HOME, AWAY]));
}

#[test]
fn an_unfenced_region_with_a_bad_clock_acknowledges_after_the_salvage() {
    assert_caught(
        Mutant::OldRegionNotFenced,
        Bounds { bad_clock: true, ..bounds(2, 1, &[HOME, AWAY]) },
    );
}

#[test]
fn reading_one_replica_of_the_old_region_misses_rows() {
    assert_caught(Mutant::SalvageReadsOneReplica, bounds(2, 1, &[HOME, AWAY]));
}

#[test]
fn closing_a_fork_before_the_salvage_commits_loses_messages() {
    assert_caught(Mutant::ForkClosedBeforeCommit, bounds(2, 1, &[HOME, AWAY, AWAY]));
}

#[test]
fn starting_a_term_at_the_committed_mark_leaves_a_hole() {
    assert_caught(Mutant::SealAtCommitMark, bounds(2, 1, &[HOME, AWAY]));
}

#[test]
fn counting_rows_reports_unacknowledged_frames_as_missing() {
    assert_caught(Mutant::LossCountsUncommittedRows, bounds(2, 1, &[HOME, AWAY]));
}

#[test]
fn the_mark_of_a_truncated_term_overstates_the_loss() {
    assert_caught(Mutant::LossUsesStaleCommitMark, bounds(3, 2, &[HOME, AWAY, HOME]));
}

#[test]
fn ignoring_the_released_end_truncates_acknowledged_rows() {
    assert_caught(
        Mutant::ReleasedEndIgnored,
        Bounds { releases: true, ..bounds(2, 1, &[HOME, AWAY]) },
    );
}

#[test]
fn a_mark_without_its_epoch_lets_a_consumer_read_uncommitted_rows() {
    assert_caught(
        Mutant::CommitMarkEpochIgnored,
        Bounds { reader: Some(AWAY), ..bounds(2, 1, &[HOME, AWAY]) },
    );
}

#[test]
fn a_cursor_that_does_not_rewind_skips_valid_rows() {
    assert_caught(Mutant::NoRewind, Bounds { reader: Some(AWAY), ..bounds(2, 1, &[HOME, AWAY]) });
}
