//! An exhaustive model check of the shard protocol (docs/internals/design-rules.md) that runs the
//! production state machines.
//!
//! The races listed in the design, and where each is tested:
//!
//! | race | in this model | other tests |
//! |---|---|---|
//! | a zombie owner acknowledges after a takeover; a pause between check and write | every owner state combined with a newer claimant; mutants `NoFenceRead`, `FenceNotMax` | `shard/owner/tests.rs` |
//! | a write lands after the tail was read | writes arrive when a replica is read; mutant `TailReadBeforeFence` | |
//! | a tail row is on a minority of replicas | a tail read queries any two replicas; mutant `NoRewrite` | |
//! | a conditional write has an unknown outcome | `ClaimUnknown` and `SealUnknown`, which may land at any time | `shard/takeover/tests.rs` |
//! | two claimants; a second takeover during the first | up to four claimants, starting at any step; mutants `SealNotConditional`, `StartsReadBeforeClaim` | `shard/takeover/tests.rs` |
//! | a hole in the pipeline | appends become durable in any order; mutant `AcksOutOfOrder` | `shard/owner/tests.rs` |
//! | a zombie owner rejects a request from stale state | `Bounds::answers`; mutants `AnswerWithoutCheck`, `AnswerJoinsEarlierRead` | `shard/owner/tests.rs` |
//! | a send is retried across a takeover | | `sequencer/tests.rs`, `tests/properties.rs` |
//! | a zombie projects late | | `tests/properties.rs` |
//!
//! The default protocol of multi-region shards has its own model, [`votes`].
//!
//! Separate models cover moving a conversation between shards ([`moving`]), delivery from an edge
//! to its clients ([`delivery`]), changes to a message ([`amendments`]), [`scrubbing`],
//! [`restoring`] a backup, the commits and key packages of [`mls`], the [`preload`] of
//! deduplication state, table [`splits`], and the embedded store's [`repair`] and [`heartbeats`].
//! [`unread_root`] and [`outline`] cover replies and replays while cold history is unavailable.
//!
//! The default bounds take seconds to search. Set `HEARTH_MODEL=full` for larger ones. Every
//! search prints the number of states that it visited.

#![allow(clippy::unwrap_used)]

mod across;
mod amendments;
mod delivery;
mod heartbeats;
mod lease;
mod mls;
mod moving;
mod outline;
mod preload;
mod regions;
mod repair;
mod restoring;
mod scrubbing;
mod search;
mod splits;
mod unread_root;
mod votes;
mod world;

use std::time::Instant;

use search::Outcome;
use world::{Bounds, Mutant, World};

fn world(bounds: Bounds, mutant: Option<Mutant>) -> World {
    let nodes = (1..=bounds.claimants).map(|n| format!("r{n}/core/1").parse().unwrap()).collect();
    World { bounds, mutant, nodes }
}

fn bounds(slots: u64, epochs: u64, claimants: usize) -> Bounds {
    Bounds { slots, epochs, claimants, answers: 0, checkpoints: false, timed: None, reduced: true }
}

/// Asserts that an exhaustive search finds no violation.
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

/// Asserts that the search catches the mutant, and prints the shortest trace to the violation.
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

/// Asserts that a small model is safe, and that each of its mutants is caught.
fn assert_only_mutants_fail<M: search::Model, T: Copy + std::fmt::Debug>(
    model: impl Fn(Option<T>) -> M,
    mutants: &[T],
) {
    let outcome = search::search(&model(None), 5_000_000);
    println!("{} states", outcome.states);
    assert!(outcome.violation.is_none() && outcome.goals > 0, "{outcome:?}");
    for mutant in mutants {
        let violation = search::search(&model(Some(*mutant)), 5_000_000).violation;
        let violation = violation.unwrap_or_else(|| panic!("{mutant:?} was not caught"));
        println!("{mutant:?}: {}: {:?}", violation.message, violation.trace);
    }
}

fn format_trace<A: std::fmt::Debug>(trace: &[A]) -> String {
    trace.iter().map(|action| format!("  {action:?}\n")).collect()
}

/// Returns whether `HEARTH_MODEL=full` requests the larger, slower bounds.
fn is_full_run() -> bool {
    std::env::var("HEARTH_MODEL").is_ok_and(|value| value == "full")
}

#[test]
fn invariants_hold_with_two_slots_and_two_epochs() {
    assert_safe(bounds(2, 2, 2));
}

#[test]
fn invariants_hold_with_a_third_claimant() {
    assert_safe(bounds(2, 2, 3));
}

#[test]
fn invariants_hold_with_one_slot_and_three_epochs() {
    assert_safe(bounds(1, 3, 3));
}

#[test]
fn invariants_hold_while_the_checkpoint_advances() {
    assert_safe(Bounds { checkpoints: true, ..bounds(2, 2, 2) });
}

#[test]
fn invariants_hold_without_state_reduction() {
    assert_safe(Bounds { reduced: false, ..bounds(1, 2, 2) });
    if is_full_run() {
        assert_safe(Bounds { reduced: false, ..bounds(2, 2, 2) });
    }
}

#[test]
fn invariants_hold_with_larger_bounds() {
    if is_full_run() {
        assert_safe(bounds(3, 2, 2));
        assert_safe(Bounds { checkpoints: true, ..bounds(1, 3, 3) });
        assert_safe(bounds(1, 4, 4));
        assert_safe(bounds(2, 3, 3));
    }
}

/// Set `HEARTH_SEED` to reproduce a failed walk.
#[test]
fn invariants_hold_on_random_walks_with_larger_bounds() {
    let seed = seed();
    let walks = if is_full_run() { 2_000_000 } else { 10_000 };
    for bounds in [
        bounds(3, 3, 4),
        bounds(4, 4, 4),
        Bounds { checkpoints: true, reduced: false, ..bounds(3, 4, 4) },
    ] {
        println!("HEARTH_SEED={seed}: {walks} walks, {bounds:?}");
        let (steps, goals, violation) = search::walk(&world(bounds, None), seed, walks);
        if let Some(violation) = violation {
            panic!("{}\n{}", violation.message, format_trace(&violation.trace));
        }
        println!("  {steps} steps, {goals} walks reached a goal");
        assert!(goals > 0, "no goal state was reached");
    }
}

fn seed() -> u64 {
    std::env::var("HEARTH_SEED").map_or(1, |seed| seed.parse().unwrap())
}

#[test]
fn without_the_fence_read_a_zombie_acknowledges_void_rows() {
    assert_caught(Mutant::NoFenceRead, bounds(1, 2, 2));
}

#[test]
fn a_tail_read_before_the_fence_is_written_misses_an_acknowledged_row() {
    assert_caught(Mutant::TailReadBeforeFence, bounds(1, 2, 2));
}

#[test]
fn a_tail_that_is_not_rewritten_is_lost_in_the_next_takeover() {
    assert_caught(Mutant::NoRewrite, bounds(1, 3, 3));
}

#[test]
fn a_fence_that_can_decrease_lets_a_zombie_acknowledge() {
    assert_caught(Mutant::FenceNotMax, bounds(1, 2, 2));
}

#[test]
fn an_unconditional_seal_truncates_committed_rows() {
    assert_caught(Mutant::SealNotConditional, bounds(1, 3, 3));
}

#[test]
fn acknowledging_out_of_slot_order_loses_rows_after_a_hole() {
    assert_caught(Mutant::AcksOutOfOrder, bounds(2, 2, 2));
}

#[test]
fn reading_the_epoch_starts_before_the_claim_misses_a_concurrent_seal() {
    assert_caught(Mutant::StartsReadBeforeClaim, bounds(1, 2, 2));
}

#[test]
fn answers_without_a_commit_are_never_stale() {
    assert_safe(Bounds { answers: 2, ..bounds(1, 2, 2) });
    if is_full_run() {
        assert_safe(Bounds { answers: 2, ..bounds(2, 2, 2) });
        assert_safe(Bounds { answers: 1, reduced: false, ..bounds(1, 2, 2) });
    }
}

#[test]
fn answers_under_a_timed_lease_are_never_stale() {
    for mixed in [false, true] {
        let timed = Some(world::Timed { ticks: 3, beats: 2, mixed, releases: false });
        assert_safe(Bounds { answers: 1, timed, ..bounds(1, 2, 2) });
    }
}

#[test]
fn without_a_check_a_zombie_answers_from_stale_state() {
    assert_caught(Mutant::AnswerWithoutCheck, Bounds { answers: 1, ..bounds(1, 2, 2) });
}

#[test]
fn a_fence_read_that_started_before_the_decision_confirms_a_stale_answer() {
    assert_caught(Mutant::AnswerJoinsEarlierRead, Bounds { answers: 2, ..bounds(1, 2, 2) });
}
