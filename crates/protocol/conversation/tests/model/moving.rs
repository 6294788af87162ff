//! An exhaustive model check of moving a conversation between shards
//! (docs/internals/design-rules.md, rules M1-M6). It runs the production `Conversation`, `Mover`,
//! `project` and `EdgeCursor`.
//!
//! **Shards.** There are three. Each is a log whose owner may be replaced at any time, in which
//! case an arbitrary prefix of the uncommitted frames survives. (The shard model verifies this
//! behavior.) Frames are projected at any time after they commit. Requests, offers and deliveries
//! may be delayed and duplicated.
//!
//! **Single-region durability.** Rows projected in one region reach all regions after an arbitrary
//! delay. A fork, caused by losing a region, may truncate any frames of a shard's log that have not
//! reached all regions. Later owners then read the fully replicated rows, plus those rows of the
//! truncated frames that were replicated: either only the dedupe rows (F5) or all of them.
//!
//! **Invariants.**
//! - The conversation's changes form a single order without gaps across all shards.
//! - Their epoch and time never decrease, and both increase with a move.
//! - No send is committed twice.
//! - With multi-region durability, acknowledged changes are never lost.
//! - No edge is redirected because of a move that does not take effect.
//! - The projected rows match the committed changes.
//! - An edge delivers all changes in order.
//! - From every reachable state, all pending work can be completed.
//!
//! The model excludes salvage after a fork, multiple conversations, user streams (which never move)
//! and TTLs. The "own tail only" mutant from the design notes does not apply: a move carries only
//! the epoch starts, because a conversation is accepted only once it is fully projected (the first
//! option of M3).

mod state;
mod steps;
mod table;

use std::time::Instant;

use wire::Durability;

use crate::is_full_run;
use crate::search::{self, Model, Outcome, Step};
use state::State;

/// Limits on the size of the state space.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    durability: Durability,
    messages: usize,
    moves: u8,
    crashes: u8,
    forks: u8,
    /// Whether the search includes deliveries to an edge.
    edge: bool,
    /// Whether offers may be delayed and duplicated, including offers that their source no longer
    /// sends.
    late_offers: bool,
}

/// A deliberate bug in a driver or a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
    /// The source keeps accepting sends after it has appended `MovedOut`.
    SendAcceptedAfterMoveOut,
    /// The source offers the conversation before its `MovedOut` is committed.
    OfferBeforeCommit,
    /// The destination ignores an offer's generation, and so accepts an old offer again.
    MoveGenerationIgnored,
    /// The source offers the conversation before its `MovedOut` has reached every region.
    OfferBeforeReplication,
    /// The source redirects an edge while the move can still be lost.
    RedirectTooEarly,
    /// An owner redirects an edge based on an unconfirmed move that it loaded from the store.
    UnconfirmedRedirect,
    /// A move proceeds before the source's changes are projected.
    NoWaitForProjection,
    /// The owner deduplicates sends from memory and never reads the dedupe rows.
    DedupeFromMemoryOnly,
    /// The owner accepts a dedupe row without validating it against the epoch starts.
    DedupeRowsNotValidated,
    /// The owner loads a conversation from rows whose frames were lost with a region.
    LostRowsTrusted,
    /// The owner validates dedupe rows from earlier shards against its own shard's epoch starts.
    DedupeUsesLocalEpochStarts,
    /// A move resets the conversation's epoch to that of the destination shard.
    EpochReset,
    /// A move raises the conversation's epoch by just one, and may reuse that of lost changes.
    EpochOnlyIncremented,
    /// The destination timestamps `MovedIn` with its own clock, even if that clock is behind.
    TimestampNotMonotonic,
    /// Projected rows are ordered by log position, which is not comparable between shards.
    StampedByPosition,
    /// The edge delivers changes in order of arrival instead of by `ver`.
    DeliveryByArrival,
    /// A new owner does not continue its predecessor's moves.
    MoveNotResumedAfterTakeover,
    /// The source stops offering before the destination's `MovedIn` has reached every region.
    OffersStopBeforeReplication,
    /// A redirected edge resumes at the newest change and skips those that it has not delivered.
    EdgeSkipsToHead,
}

pub(crate) struct World {
    bounds: Bounds,
    mutant: Option<Mutant>,
}

/// The rows of the frames truncated by a fork that were replicated, and so remain readable in other
/// regions.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Replicated {
    Nothing,
    /// Only the dedupe rows.
    Sends,
    /// All rows.
    Rows,
}

/// A step of the model. Shards are identified by index.
#[allow(dead_code, reason = "the fields are printed in traces")]
#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    /// A send of a message (first field) arrives at a shard (second field).
    Send(usize, usize),
    /// Shard `from` starts a move to shard `to` by appending `MovedOut`.
    Move { from: usize, to: usize },
    /// The source's offer to hand over the conversation arrives. `n` is the move's generation.
    Offer { n: u64, to: usize },
    /// A shard commits its next frame.
    Commit(usize),
    /// A shard projects its next committed frame, visibly to all shards or only to itself.
    Project { shard: usize, seen_everywhere: bool },
    /// A shard's next projected frame reaches every region.
    Replicate(usize),
    /// A new owner takes over and keeps `keeps` of the uncommitted frames.
    Takeover { shard: usize, keeps: usize },
    /// A region is lost, which truncates the shard's log from slot `cut` on.
    Fork { shard: usize, cut: usize, replicated: Replicated },
    /// The edge receives the committed change `ver` from shard `from`.
    Deliver { from: usize, ver: u64 },
}

type Steps = Vec<Step<State, Action>>;

impl Model for World {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        let Bounds { durability, messages, moves, crashes, forks, .. } = self.bounds;
        State::new(durability, messages, (moves, crashes, forks))
    }

    fn steps(&self, state: &State, found: &mut Steps) {
        self.all_steps(state, found);
    }

    /// All allowed moves and faults have occurred, and all work is complete.
    fn is_goal(&self, state: &State) -> bool {
        (state.moves, state.crashes, state.forks) == (0, 0, 0) && self.is_done(state)
    }
}

const MULTI: Bounds = Bounds {
    durability: Durability::MultiRegion,
    messages: 1,
    moves: 2,
    crashes: 1,
    forks: 0,
    edge: false,
    late_offers: true,
};
const REGION: Bounds = Bounds {
    durability: Durability::Region,
    messages: 1,
    moves: 1,
    crashes: 0,
    forks: 1,
    edge: false,
    late_offers: true,
};

fn format_trace(trace: &[Action]) -> String {
    trace.iter().map(|action| format!("  {action:?}\n")).collect()
}

fn assert_safe(bounds: Bounds) {
    let started = Instant::now();
    let Outcome { states, steps, depth, goals, violation } =
        search::search(&World { bounds, mutant: None }, 200_000_000);
    println!(
        "{bounds:?}: {states} states, {steps} steps, depth {depth}, {:.1} s",
        started.elapsed().as_secs_f32()
    );
    if let Some(violation) = violation {
        panic!("{}\n{}", violation.message, format_trace(&violation.trace));
    }
    assert!(goals > 0, "no goal state was reached");
}

/// Asserts that all work can be completed from every state. Late offers are disabled, because
/// progress must not depend on them.
fn can_finish(bounds: Bounds) {
    let bounds = Bounds { late_offers: false, ..bounds };
    let started = Instant::now();
    let world = World { bounds, mutant: None };
    match search::can_always_finish(&world, |state| world.is_done(state), 20_000_000) {
        Ok(states) => println!(
            "{bounds:?}: can finish from all {states} states, {:.1} s",
            started.elapsed().as_secs_f32()
        ),
        Err(violation) => panic!("{}\n{}", violation.message, format_trace(&violation.trace)),
    }
}

fn assert_caught(mutant: Mutant, bounds: Bounds) {
    let outcome = search::search(&World { bounds, mutant: Some(mutant) }, 20_000_000);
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

fn cannot_finish(mutant: Mutant, bounds: Bounds) {
    let bounds = Bounds { late_offers: false, ..bounds };
    let world = World { bounds, mutant: Some(mutant) };
    let violation = search::can_always_finish(&world, |state| world.is_done(state), 20_000_000)
        .expect_err("the mutant can finish from every state");
    let steps = violation.trace.len();
    println!(
        "{mutant:?}: caught in {steps} steps: {}\n{}",
        violation.message,
        format_trace(&violation.trace)
    );
}

#[test]
fn a_conversation_moves_twice_while_owners_crash() {
    assert_safe(Bounds { messages: 2, crashes: 2, ..MULTI });
    if is_full_run() {
        assert_safe(Bounds { messages: 3, crashes: 2, ..MULTI });
        assert_safe(Bounds { messages: 2, crashes: 3, ..MULTI });
    }
}

#[test]
fn a_conversation_moves_three_times() {
    assert_safe(Bounds { moves: 3, ..MULTI });
    if is_full_run() {
        assert_safe(Bounds { messages: 2, moves: 3, crashes: 2, ..MULTI });
        assert_safe(Bounds { moves: 4, ..MULTI });
    }
}

#[test]
fn a_single_region_conversation_moves_while_a_region_is_lost() {
    assert_safe(Bounds { messages: 2, ..REGION });
    assert_safe(Bounds { moves: 2, ..REGION });
    assert_safe(Bounds { crashes: 1, ..REGION });
    assert_safe(Bounds { forks: 2, ..REGION });
    assert_safe(Bounds { moves: 2, crashes: 1, ..REGION });
    if is_full_run() {
        assert_safe(Bounds { messages: 2, moves: 2, ..REGION });
        assert_safe(Bounds { messages: 2, crashes: 1, forks: 2, ..REGION });
    }
}

#[test]
fn an_edge_delivers_every_change_in_order() {
    assert_safe(Bounds { crashes: 0, edge: true, ..MULTI });
    assert_safe(Bounds { messages: 2, moves: 1, edge: true, ..MULTI });
    if is_full_run() {
        assert_safe(Bounds { messages: 2, crashes: 2, edge: true, ..MULTI });
    }
}

#[test]
fn a_move_can_always_be_finished() {
    can_finish(Bounds { moves: 1, edge: true, ..MULTI });
    can_finish(Bounds { moves: 1, ..REGION });
    if is_full_run() {
        can_finish(Bounds { messages: 2, ..MULTI });
        can_finish(Bounds { messages: 2, moves: 2, ..REGION });
    }
}

#[test]
fn a_send_after_move_out_is_decided_in_two_shards() {
    assert_caught(Mutant::SendAcceptedAfterMoveOut, MULTI);
}

#[test]
fn offering_an_uncommitted_move_is_unsafe() {
    assert_caught(Mutant::OfferBeforeCommit, MULTI);
}

#[test]
fn without_a_move_number_a_late_offer_brings_a_conversation_back() {
    assert_caught(Mutant::MoveGenerationIgnored, MULTI);
}

#[test]
fn an_unreplicated_move_out_is_truncated_after_the_move() {
    assert_caught(Mutant::OfferBeforeReplication, REGION);
}

#[test]
fn an_early_redirect_announces_a_move_that_is_lost() {
    assert_caught(Mutant::RedirectTooEarly, REGION);
}

#[test]
fn redirecting_on_another_shards_unconfirmed_move_announces_a_lost_move() {
    assert_caught(Mutant::UnconfirmedRedirect, Bounds { moves: 2, crashes: 1, ..REGION });
}

#[test]
fn a_destination_that_does_not_wait_for_the_projection_duplicates_a_send() {
    assert_caught(Mutant::NoWaitForProjection, MULTI);
}

#[test]
fn a_destination_that_deduplicates_only_from_memory_duplicates_a_send() {
    assert_caught(Mutant::DedupeFromMemoryOnly, MULTI);
}

#[test]
fn trusting_the_dedupe_table_treats_a_lost_message_as_a_duplicate() {
    assert_caught(Mutant::DedupeRowsNotValidated, Bounds { messages: 2, ..REGION });
}

#[test]
fn trusting_rows_of_frames_lost_with_a_region_is_unsafe() {
    assert_caught(Mutant::LostRowsTrusted, REGION);
}

#[test]
fn the_starts_of_the_current_shard_cannot_validate_an_earlier_tenure() {
    assert_caught(Mutant::DedupeUsesLocalEpochStarts, REGION);
}

#[test]
fn resetting_the_epoch_on_a_move_makes_it_decrease() {
    assert_caught(Mutant::EpochReset, MULTI);
}

#[test]
fn an_offset_from_the_destinations_epoch_reuses_the_epoch_of_lost_changes() {
    assert_caught(Mutant::EpochOnlyIncremented, REGION);
}

#[test]
fn a_destination_with_a_slow_clock_goes_back_in_time() {
    assert_caught(Mutant::TimestampNotMonotonic, MULTI);
}

#[test]
fn rows_stamped_by_log_position_outrank_newer_rows_from_another_shard() {
    assert_caught(Mutant::StampedByPosition, MULTI);
}

#[test]
fn an_edge_that_delivers_in_arrival_order_leaves_a_gap() {
    assert_caught(Mutant::DeliveryByArrival, Bounds { crashes: 0, edge: true, ..MULTI });
}

#[test]
fn an_edge_that_starts_at_the_head_of_the_destination_leaves_a_gap() {
    assert_caught(Mutant::EdgeSkipsToHead, Bounds { crashes: 0, edge: true, ..MULTI });
}

#[test]
fn a_move_known_only_to_its_first_driver_stalls_after_a_crash() {
    cannot_finish(Mutant::MoveNotResumedAfterTakeover, Bounds { moves: 1, ..MULTI });
}

#[test]
fn a_move_that_stops_at_the_first_move_in_is_lost_with_a_region() {
    cannot_finish(Mutant::OffersStopBeforeReplication, REGION);
}
