//! Checks commits by votes, fast takeovers, and their mixture with full takeovers and with
//! `fence = "read"` (rules V1 to V8 and T1 to T6). It runs the production `Owner`, `Learner`,
//! `FastTakeover` and `Takeover`.
//!
//! Each region's local quorum is a [`Site`], and the zone's quorum is one more. A read finds every
//! write that has completed at its own site, and may or may not find any other write that has been
//! issued. No two sites are assumed to share a replica, so the result holds for any number of
//! replicas per region.
//!
//! A vote is one step, because reading the fence later can only turn it into a rejection. Everything
//! that an owner or a voter could show is shown at once. A crash is an actor that takes no more steps.

mod claimant;
mod term;

use std::rc::Rc;

use hearth_conversation::shard::{FastTakeover, Lease, Takeover, Term, Voters};
use wire::{Epoch, Position, RegionId, Slot};

use crate::search::{self, Model, Step};
use crate::{format_trace, is_full_run, seed};
use Kind::{Fast, Full, Read};

const ACTORS_MAX: usize = 5;
const SLOTS_MAX: u64 = 4;

/// The way in which an actor claims the shard and commits.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Fast,
    Full,
    /// A full takeover for a term that reads the fence at the zone's quorum.
    Read,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mutant {
    FenceReadBeforeWrite,
    TailReadBeforeFence,
    /// A claimant uses only the zone's quorum after a voting term.
    PreviousVotersIgnored,
    /// The owner of a voting term uses only the zone's quorum.
    CommitWithoutVotes,
    OneVoteSuffices,
    RowShownPastHole,
    FramesShownBeforeOpening,
    AdoptedShownBeforeOpening,
    OpeningIgnored,
    OpeningWithoutRows,
    FenceNotMax,
    BidsIgnored,
    TrimWithoutVotes,
    MarksBeforeRecord,
    /// The successor of a handover trusts the owner to have stopped, and raises no fence.
    HandoverWithoutFence,
    /// An edge releases a provisional ack because any term has passed its slot.
    AckConfirmedByLaterTerm,
    EarlyAckBeforeRecord,
    /// A backup or an erasure looks for acknowledged frames only at the zone's quorum.
    ReaderIgnoresVoters,
}

#[derive(Clone, Copy, Debug)]
struct World {
    regions: u16,
    slots: u64,
    /// The first actor starts as the owner.
    actors: &'static [Kind],
    /// Whether owners write checkpoints and trim the log.
    trims: bool,
    /// Whether a failed fast takeover continues as a full one, and conditional writes time out.
    retries: bool,
    mutant: Option<Mutant>,
}

/// A set of positions, one bit each.
type Rows = u64;

#[derive(Clone, Copy, Default, Hash, PartialEq, Eq, PartialOrd, Ord)]
struct Stored {
    fence: Epoch,
    rows: Rows,
    opening: Option<Position>,
    checkpoint: Option<Position>,
    bids: [Option<Position>; 2],
}

#[derive(Clone, Default, Hash, PartialEq, Eq, PartialOrd, Ord)]
struct Site {
    stored: Stored,
    /// For each actor, the [items](term::Item) that this site has voted for.
    voted: [u8; ACTORS_MAX],
    /// For each claimant, the least that its read here returns.
    promised: [Option<Rc<Stored>>; ACTORS_MAX],
}

#[derive(Clone, Hash)]
enum Actor {
    Idle,
    /// With the checkpoint and committed mark that it has read at the zone's quorum.
    Fast(Rc<FastTakeover>, Option<Position>),
    Full(Rc<Takeover>),
    Serving(Serving),
    Gone,
}

#[derive(Clone, Hash)]
struct Serving {
    term: Rc<Term>,
    /// The items that need votes before the term may show anything.
    opening: u8,
    /// The observed and the new lease row, until the term is recorded.
    unrecorded: Option<Rc<(Lease, Lease)>>,
    end: Slot,
    checkpoint: Option<Slot>,
}

#[derive(Clone, Hash)]
struct State {
    lease: Rc<Lease>,
    /// The zone's quorum, and then the regions. These are interchangeable, and are kept sorted.
    sites: Vec<Site>,
    actors: Vec<Actor>,
    issued_rows: Rows,
    issued_openings: Rows,
    trimmed: Slot,
    /// The rows that were acknowledged, delivered or projected.
    shown: Rows,
}

const ZONE: usize = 0;

/// An actor and what it does.
type Action = (usize, &'static str);
type Successors = Vec<(&'static str, Result<State, String>)>;

fn bit(at: Position) -> Rows {
    1 << (at.epoch.0 * SLOTS_MAX + at.slot.0)
}

fn positions(mut rows: Rows) -> impl Iterator<Item = Position> {
    std::iter::from_fn(move || {
        let index = u64::from(rows.trailing_zeros());
        rows &= rows.checked_sub(1)?;
        Some(Position { epoch: Epoch(index / SLOTS_MAX), slot: Slot(index % SLOTS_MAX) })
    })
}

impl World {
    fn voters(&self) -> Voters {
        Voters::new((1..=self.regions).map(RegionId)).unwrap()
    }

    fn has(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    fn successors(&self, state: &State, actor: usize) -> Successors {
        match &state.actors[actor] {
            Actor::Idle => self.begin_claim(state, actor),
            Actor::Fast(machine, marks) => self.fast_steps(state, actor, machine, *marks),
            Actor::Full(machine) => self.full_steps(state, actor, machine),
            Actor::Serving(serving) => self.term_steps(state, actor, serving),
            Actor::Gone => Vec::new(),
        }
    }

    /// Shows everything that can be shown, and checks that all of it belongs to every later term.
    fn check(&self, mut state: State) -> Result<State, String> {
        let mut open = vec![&state.lease.starts];
        let mut epochs = Vec::new();
        let mut marks = Vec::new();
        for (actor, serving) in state.actors.iter().enumerate() {
            let Actor::Serving(serving) = serving else { continue };
            if epochs.contains(&serving.term.epoch) {
                return Err("two terms have the same epoch".into());
            }
            epochs.push(serving.term.epoch);
            state.shown |= self.shown(&state, actor, serving, &mut marks)?;
            open.extend(self.is_open(&state, actor, serving).then_some(&serving.term.starts));
        }
        self.check_early_acks(&state, &marks)?;
        // A reader outside the owner has only the lease row and the progress marks.
        let starts = &state.lease.starts;
        let marked = starts.bound(state.sites[ZONE].stored.checkpoint.unwrap_or_default());
        let read = positions(state.issued_rows).filter(|at| at.slot < marked && starts.owns(*at));
        state.shown |= read.map(bit).sum::<Rows>();
        for at in positions(state.shown) {
            let mut later = open.iter().filter(|it| it.last().unwrap().0 >= at.epoch);
            if later.any(|starts| !starts.owns(at)) {
                return Err(format!("{at:?} was shown, but is void"));
            }
        }
        state.sites[1..].sort();
        Ok(state)
    }
}

impl Model for World {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        let mut state = State {
            lease: Rc::default(),
            sites: vec![Site::default(); usize::from(self.regions) + 1],
            actors: vec![Actor::Idle; self.actors.len()],
            issued_rows: 0,
            issued_openings: 0,
            trimmed: Slot(0),
            shown: 0,
        };
        while !matches!(state.actors[0], Actor::Serving(_)) {
            state = self.successors(&state, 0).swap_remove(0).1.unwrap();
        }
        state
    }

    fn steps(&self, state: &State, found: &mut Vec<Step<State, Action>>) {
        for actor in 0..state.actors.len() {
            for (name, to) in self.successors(state, actor) {
                found.push(Step { action: (actor, name), to: to.and_then(|to| self.check(to)) });
            }
        }
    }

    /// A successor has committed a frame of its own.
    fn is_goal(&self, state: &State) -> bool {
        positions(state.shown).any(|at| at.epoch > Epoch(1))
    }
}

fn world(slots: u64, actors: &'static [Kind]) -> World {
    World { regions: 3, slots, actors, trims: false, retries: false, mutant: None }
}

fn assert_safe(world: World) {
    let outcome = search::search(&world, 50_000_000);
    println!("{world:?}: {} states", outcome.states);
    if let Some(violation) = outcome.violation {
        panic!("{}\n{}", violation.message, format_trace(&violation.trace));
    }
    assert!(outcome.goals > 0, "no goal state was reached");
}

#[test]
fn one_takeover_keeps_everything_shown_while_the_log_is_trimmed() {
    for actors in [&[Full, Fast], &[Full, Full], &[Read, Full], &[Full, Read]] {
        assert_safe(World { trims: true, ..world(2, actors) });
    }
}

#[test]
fn five_regions_keep_everything_shown() {
    assert_safe(World { regions: 5, ..world(1, &[Full, Fast]) });
    assert_safe(World { regions: 5, ..world(1, &[Full, Full]) });
}

#[test]
fn two_claimants_keep_everything_shown() {
    for actors in [&[Full, Fast, Fast], &[Full, Fast, Read], &[Read, Full, Fast]] {
        assert_safe(world(1, actors));
    }
    if is_full_run() {
        assert_safe(World { trims: true, ..world(1, &[Full, Fast, Full]) });
        assert_safe(world(2, &[Full, Fast, Read]));
    }
}

#[test]
fn the_log_can_always_be_filled_after_two_fast_takeovers_collide() {
    let world = World { retries: true, ..world(1, &[Full, Fast, Fast]) };
    let is_done = |state: &State| state.shown != 0;
    if let Err(stuck) = search::can_always_finish(&world, is_done, 50_000_000) {
        panic!("{}\n{}", stuck.message, format_trace(&stuck.trace));
    }
}

#[test]
fn random_walks_with_four_claimants_keep_everything_shown() {
    let walks = if is_full_run() { 100_000 } else { 500 };
    for (regions, actors) in [
        (3, &[Full, Fast, Fast, Fast, Fast]),
        (3, &[Read, Full, Fast, Fast, Read]),
        (5, &[Full, Fast, Fast, Fast, Full]),
    ] {
        let world = World { regions, trims: true, retries: true, ..world(3, actors) };
        let (_, goals, violation) = search::walk(&world, seed(), walks);
        if let Some(violation) = violation {
            panic!(
                "HEARTH_SEED={}: {}\n{}",
                seed(),
                violation.message,
                format_trace(&violation.trace)
            );
        }
        assert!(goals > 0, "no goal state was reached");
    }
}

#[test]
fn every_mutant_is_caught() {
    let (fast, both) = (world(1, &[Full, Fast]), world(1, &[Full, Fast, Read]));
    for (mutant, world) in [
        (Mutant::FenceReadBeforeWrite, fast),
        (Mutant::TailReadBeforeFence, fast),
        (Mutant::PreviousVotersIgnored, world(1, &[Full, Read])),
        (Mutant::CommitWithoutVotes, fast),
        (Mutant::OneVoteSuffices, fast),
        (Mutant::RowShownPastHole, World { slots: 2, ..fast }),
        (Mutant::FramesShownBeforeOpening, both),
        (Mutant::AdoptedShownBeforeOpening, both),
        (Mutant::OpeningIgnored, both),
        (Mutant::OpeningWithoutRows, both),
        (Mutant::FenceNotMax, both),
        (Mutant::BidsIgnored, world(1, &[Full, Fast, Fast])),
        (Mutant::TrimWithoutVotes, World { trims: true, ..fast }),
        (Mutant::MarksBeforeRecord, World { trims: true, ..fast }),
        (Mutant::HandoverWithoutFence, fast),
        (Mutant::AckConfirmedByLaterTerm, fast),
        (Mutant::EarlyAckBeforeRecord, fast),
        (Mutant::ReaderIgnoresVoters, fast),
    ] {
        let outcome = search::search(&World { mutant: Some(mutant), ..world }, 5_000_000);
        let violation = outcome.violation.unwrap_or_else(|| panic!("{mutant:?} was not caught"));
        println!(
            "{mutant:?}: {} ({} states): {:?}",
            violation.message, outcome.states, violation.trace
        );
    }
}
