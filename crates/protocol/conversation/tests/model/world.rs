//! The shard model: claimants and owners run the production state machines against an adversarial
//! store.
//!
//! **The store** has three replicas and a quorum of two. A write is issued to all three and arrives
//! at each at an arbitrary time, or never. Arrival is decided *lazily*: reading a replica chooses
//! which in-flight writes have reached it, and reporting a write as durable chooses which two
//! replicas have it. An unobserved arrival is indistinguishable from one that has not happened, so
//! this loses no behavior and greatly reduces the number of states. A quorum read queries its two
//! replicas one after the other, and any steps may occur in between. The lease row is a single
//! linearizable register (its Paxos rounds are not modelled). A conditional write may have an
//! unknown outcome and take effect at any later time.
//!
//! **Crashes** need no step of their own: a process that takes no further steps has crashed, and a
//! replica that is never queried is down.
//!
//! **Invariant.** A row that was acknowledged, or served as committed at the start of a term,
//! remains the valid row for its slot, both in the tail of every later takeover and according to
//! the epoch starts in the lease row. Responses that commit nothing are checked in [`answers`].

mod answers;
mod claimant;
mod owner;
mod state;
mod timed;

use bytes::Bytes;
use hearth_conversation::log::LogRow;
use hearth_conversation::shard::owner::FenceRead;
use hearth_conversation::shard::{
    Beat, Cas, Claimant, FenceMode, Incarnation, Lease, Nonce, Owner, Starts, Takeover,
};
use wire::{Durability, Epoch, NodeId, Position, Slot};

pub(crate) use timed::Timed;

use crate::search::{Model, Step};
use answers::Answers;
use timed::IncarnationState;

/// Limits on the size of the state space.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) slots: u64,
    pub(crate) epochs: u64,
    /// Number of processes that each make one attempt to claim the shard.
    pub(crate) claimants: usize,
    /// Number of answers without a commit that each owner may decide.
    pub(crate) answers: u64,
    /// Whether owners may advance the checkpoint at any time.
    pub(crate) checkpoints: bool,
    /// Bounds for a single-region shard with timed leases. If `None`, the shard is multi-region.
    pub(crate) timed: Option<Timed>,
    /// Whether to apply reductions that give the same result with fewer states. See
    /// [`State::reduce`] and the uses of this flag.
    pub(crate) reduced: bool,
}

impl Bounds {
    fn releases(&self) -> bool {
        self.timed.is_some_and(|timed| timed.releases)
    }
}

/// A deliberate bug in the drivers or the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
    /// The owner acknowledges without reading the fence.
    NoFenceRead,
    /// A claimant reads the log tail before it writes the fence.
    TailReadBeforeFence,
    /// A claimant adopts the tail without rewriting it to a quorum.
    NoRewrite,
    /// A replica keeps the last fence written instead of the highest.
    FenceNotMax,
    /// A seal succeeds even if another claimant has since claimed the shard.
    SealNotConditional,
    /// The owner acknowledges a durable slot without waiting for the earlier ones.
    AcksOutOfOrder,
    /// A claimant keeps using the epoch starts that it read before its claim.
    StartsReadBeforeClaim,
    /// The owner sends a rejection as soon as it is decided.
    AnswerWithoutCheck,
    /// The owner confirms a rejection with a fence read that was already in progress.
    AnswerJoinsEarlierRead,
    // Mutants of the timed lease.
    /// The owner checks its lease against a clock reading taken before the append.
    StaleClockAtAck,
    /// The owner measures its lease from the renewal's reply instead of from its request.
    LeaseTimedFromReply,
    /// A claimant waits for the lease duration but not for the clock error margin.
    WaitOmitsMargin,
    /// The margin is zero, although the clocks are inaccurate.
    MarginTooSmall,
    /// A renewal is unconditional, so it succeeds even after the lease was revoked.
    RenewalIgnoresRevocation,
    /// A claimant proceeds although its revocation failed because the owner had renewed.
    ClaimIgnoresRenewal,
    /// A claimant measures its wait from when it requested the core leases, not from the reply.
    WaitTimedFromRequest,
    /// The owner measures its lease from a renewal's latest attempt instead of its first.
    LeaseTimedFromRetry,
    /// A renewal does not increment the heartbeat counter, so claimants cannot detect it.
    RenewalKeepsCounter,
    /// The owner keeps appending and acknowledging after it releases the shard.
    AckAfterRelease,
    /// A claimant reads the log tail while it is still waiting for the old lease to expire.
    TailReadBeforeLeaseExpiry,
    /// A claimant assumes that the previous owner has the same fence mode as itself.
    PreviousFenceModeIgnored,
}

pub(crate) struct World {
    pub(crate) bounds: Bounds,
    pub(crate) mutant: Option<Mutant>,
    pub(crate) nodes: Vec<NodeId>,
}

const QUORUM: usize = 2;
const EPOCHS_MAX: u64 = 4;
/// Number of bits per actor in [`Replica::queried`], for its tail read and its fence reads.
const READS: usize = 9;

/// A bit set of log rows, in (slot, epoch) order.
type Rows = u16;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct State {
    lease: Lease,
    /// Kept sorted, because replicas are interchangeable.
    replicas: [Replica; 3],
    /// Fence writes issued so far, one bit per epoch.
    fences: u8,
    /// Row writes issued so far.
    rows: Rows,
    /// Conditional writes with an unknown outcome that are still in flight, with their actors.
    pending: Vec<(u8, PendingWrite)>,
    actors: Vec<Actor>,
    /// The epoch of the committed row in each slot.
    committed: Vec<Option<Epoch>>,
    checkpoint: Option<Position>,
    /// Number of ticks since the start.
    now: u8,
    incarnations: Vec<IncarnationState>,
    /// One entry per actor, or none if the bounds allow no answers.
    answers: Vec<Answers>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Replica {
    fence: u8,
    rows: Rows,
    /// Bit set of the unfinished quorum reads that have already queried this replica.
    queried: u64,
}

/// A conditional write whose outcome was reported as unknown and that may still take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum PendingWrite {
    /// Claims the shard if its epoch is still `observed`.
    Claim { observed: Epoch },
    /// Records `start` as the first slot of `epoch`.
    Seal { epoch: Epoch, start: Slot },
    /// Renews a timed lease if its heartbeat counter ([`Beat`]) is still `from`.
    Renew { from: Beat },
    /// Revokes an incarnation's timed lease if its heartbeat counter is still `beat`.
    Revoke { incarnation: u8, beat: Beat },
    /// Releases the shard and records that its log ends at `end`.
    Release { epoch: Epoch, end: Slot },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Actor {
    Claimant {
        machine: Box<Takeover>,
        /// The tail rows returned by the replicas queried so far.
        tail: Rows,
        /// The checkpoint at the earliest time at which the progress marks could have been read.
        checkpoint_ahead: Option<Position>,
        /// Mutants only: the tail and the epoch starts, read too early.
        early_tail: Option<Rows>,
        early_starts: Option<Starts>,
    },
    Owner {
        owner: Owner,
        reads: Vec<Read>,
        /// Mutant only: slots that are durable but not acknowledged.
        durable: u8,
    },
    Gone,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Read {
    id: usize,
    ticket: Option<FenceRead>,
    max_fence: u8,
}

/// A step of the model. The first field is the index of the actor.
#[derive(Clone, Copy, Debug)]
#[allow(dead_code, reason = "shown in traces")]
pub(crate) enum Action {
    /// A claimant reads the shard's lease row.
    ReadLease(usize),
    /// A claimant tries to claim the next epoch with a conditional write to the lease row.
    Claim(usize),
    /// A claim returns an unknown outcome and stays in flight.
    ClaimUnknown(usize),
    /// An in-flight claim reaches the store, and applies if its condition still holds.
    ClaimLands(usize),
    /// A claimant's fence write reaches a quorum of replicas.
    WriteFence(usize),
    /// A claimant reads the checkpoint and the committed mark, which locate the log tail.
    ReadCheckpointAndCommitMark(usize),
    /// A claimant reads the log tail from one replica. The second such read completes the quorum.
    ReadTailFromReplica(usize),
    /// A claimant writes the tail rows that it read back to a quorum.
    RewriteTail(usize),
    /// A claimant tries to record its epoch's first slot, and becomes the owner if it succeeds.
    Seal(usize),
    /// A seal returns an unknown outcome and stays in flight.
    SealUnknown(usize),
    /// An in-flight seal reaches the store, and applies if its condition still holds.
    SealLands(usize),
    /// An owner issues the write for its next slot.
    Append(usize),
    /// An owner's write for the given slot reaches a quorum.
    AppendDurable(usize, u64),
    /// An owner decides a rejection, or a request that changes nothing.
    DecideAnswer(usize),
    /// An owner starts the fence read that must precede an acknowledgement.
    StartFenceRead(usize),
    /// An owner reads the fence from one replica. After the second, it acknowledges or stops.
    ReadFenceFromReplica(usize),
    /// An owner advances the checkpoint to its committed position.
    WriteCheckpoint(usize),
    /// Time advances by one tick.
    Tick,
    /// An owner tries to renew its timed lease by incrementing its heartbeat counter.
    Renew(usize),
    /// A renewal returns an unknown outcome and stays in flight.
    RenewUnknown(usize),
    /// An in-flight renewal reaches the store, and applies if its condition still holds.
    RenewLands(usize),
    /// An owner reads its own timed lease to find out whether a renewal was applied.
    ReadOwnCoreLease(usize),
    /// A claimant reads the timed lease of every core (process), which starts its wait.
    ReadCoreLeases(usize),
    /// A claimant's clock shows that the leases it read have expired, unless they were renewed.
    FinishLeaseWait(usize),
    /// A claimant revokes the leases that it read. This fails for any that were since renewed.
    RevokeCoreLeases(usize),
    /// A revocation returns an unknown outcome and stays in flight.
    RevokeUnknown(usize),
    /// An in-flight revocation reaches the store, and applies if its condition still holds.
    RevokeLands(usize),
    /// An owner checks that its timed lease is still valid and acknowledges the durable slots.
    Acknowledge(usize),
    /// An owner gives up the shard and records where its log ends.
    Release(usize),
    /// A release returns an unknown outcome and stays in flight.
    ReleaseUnknown(usize),
    /// An in-flight release reaches the store, and applies if its condition still holds.
    ReleaseLands(usize),
}

static FRAMES: [u8; 16] = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15];

fn bit(at: Position) -> usize {
    (at.slot.0 * EPOCHS_MAX + at.epoch.0 - 1) as usize
}

/// Returns a frame that is unique to this position.
fn frame(at: Position) -> Bytes {
    let bit = bit(at);
    Bytes::from_static(&FRAMES[bit..=bit])
}

fn log_rows(rows: Rows, from: Slot) -> Vec<LogRow> {
    (0..16u64)
        .filter(|bit| rows & (1 << bit) != 0)
        .map(|bit| Position { slot: Slot(bit / EPOCHS_MAX), epoch: Epoch(bit % EPOCHS_MAX + 1) })
        .filter(|at| at.slot >= from)
        .map(|at| LogRow { at, frame: frame(at) })
        .collect()
}

fn subsets(mask: Rows) -> impl Iterator<Item = Rows> {
    // Enumerates the submasks in descending order.
    let mut next = Some(mask);
    std::iter::from_fn(move || {
        let this = next?;
        next = (this != 0).then(|| (this - 1) & mask);
        Some(this)
    })
}

type Steps = Vec<Step<State, Action>>;

impl Model for World {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        assert!(self.bounds.epochs <= EPOCHS_MAX && self.bounds.slots * EPOCHS_MAX <= 16);
        let claimant = |index: usize| Actor::Claimant {
            machine: Box::new(Takeover::new(self.claimant(index))),
            tail: 0,
            checkpoint_ahead: None,
            early_tail: None,
            early_starts: None,
        };
        State {
            lease: Lease::default(),
            replicas: [Replica::default(); 3],
            fences: 0,
            rows: 0,
            pending: Vec::new(),
            actors: (0..self.bounds.claimants).map(claimant).collect(),
            committed: vec![None; self.bounds.slots as usize],
            checkpoint: None,
            now: 0,
            incarnations: self.initial_incarnations(),
            answers: self.initial_answers(),
        }
    }

    fn steps(&self, state: &State, found: &mut Steps) {
        for (index, pending) in state.pending.iter().enumerate() {
            self.apply_pending(state, index, *pending, found);
        }
        self.time_steps(state, found);
        let mut idle = [false; 2];
        for (actor, actor_state) in state.actors.iter().enumerate() {
            match actor_state {
                Actor::Claimant { machine, .. } => {
                    // Claimants that have not started are interchangeable, so only one needs to be
                    // explored.
                    let untouched = **machine == Takeover::new(self.claimant(actor));
                    let kind = usize::from(self.fence_mode(actor) == FenceMode::Lease);
                    if !(untouched && idle[kind]) {
                        self.claimant_steps(state, actor, machine, found);
                    }
                    idle[kind] |= untouched;
                }
                Actor::Owner { owner, reads, durable } => {
                    self.owner_steps(state, actor, owner, reads, *durable, found);
                    self.answer_steps(state, actor, found);
                }
                Actor::Gone => {}
            }
        }
        // These two mutants violate the assumptions of the reduction.
        let reducible =
            !matches!(self.mutant, Some(Mutant::FenceNotMax | Mutant::SealNotConditional));
        for step in found.iter_mut() {
            self.check_answers(state, step);
            if let Ok(state) = &mut step.to {
                if self.bounds.reduced && reducible {
                    state.reduce(self.bounds);
                }
                if let (true, Some(timed)) =
                    (self.bounds.reduced && self.time_is_reducible(), self.bounds.timed)
                {
                    state.reduce_time(timed, self.mutant == Some(Mutant::StaleClockAtAck));
                }
                state.replicas.sort_unstable();
            }
        }
    }

    /// Every slot is committed, and the last allowed epoch has started serving. If the bounds
    /// allow answers, one has been sent.
    fn is_goal(&self, state: &State) -> bool {
        let last = Epoch(self.bounds.epochs);
        state.committed.iter().all(Option::is_some)
            && state.lease.starts.get(last).is_some()
            && (self.bounds.answers == 0 || state.has_confirmed_answer())
    }
}

fn nonce(actor: usize) -> Nonce {
    Nonce(actor as u128 + 1)
}

impl World {
    fn claimant(&self, actor: usize) -> Claimant {
        let incarnation =
            self.bounds.timed.map(|_| Incarnation { nonce: nonce(actor), timing: self.timing() });
        Claimant {
            nonce: nonce(actor),
            region: self.nodes[actor].region,
            durability: self.durability(),
            fence_mode: self.fence_mode(actor),
            incarnation,
        }
    }

    fn fence_mode(&self, actor: usize) -> FenceMode {
        match self.bounds.timed {
            Some(timed) if !timed.mixed || actor.is_multiple_of(2) => FenceMode::Lease,
            _ => FenceMode::Read,
        }
    }

    fn durability(&self) -> Durability {
        if self.bounds.timed.is_some() { Durability::Region } else { Durability::MultiRegion }
    }

    /// Returns whether an owner can see the fence of a claimant.
    fn uses_fence(&self) -> bool {
        self.durability() == Durability::MultiRegion
    }

    /// Returns `false` for mutants that acknowledge after their lease has ended, which the
    /// reduction would hide.
    fn time_is_reducible(&self) -> bool {
        !matches!(
            self.mutant,
            Some(
                Mutant::RenewalIgnoresRevocation
                    | Mutant::RenewalKeepsCounter
                    | Mutant::StaleClockAtAck
            )
        )
    }

    /// Applies a conditional write whose outcome was reported as unknown.
    fn apply_pending(
        &self,
        state: &State,
        index: usize,
        (actor, pending): (u8, PendingWrite),
        found: &mut Steps,
    ) {
        let actor = usize::from(actor);
        let mut to = state.clone();
        to.pending.remove(index);
        let action = match pending {
            PendingWrite::Claim { observed } => {
                to.lease = to
                    .lease
                    .claimed(observed, &self.nodes[actor], nonce(actor), self.fence_mode(actor))
                    .unwrap_or(to.lease);
                Action::ClaimLands(actor)
            }
            PendingWrite::Seal { epoch, start } => {
                self.seal(&mut to, actor, epoch, start);
                Action::SealLands(actor)
            }
            PendingWrite::Renew { from } => {
                self.renewal_lands(&mut to, actor, from);
                Action::RenewLands(actor)
            }
            PendingWrite::Revoke { incarnation, beat } => {
                self.revoke(&mut to, usize::from(incarnation), beat);
                Action::RevokeLands(actor)
            }
            PendingWrite::Release { epoch, end } => {
                to.lease = to.lease.released_at(epoch, nonce(actor), end).unwrap_or(to.lease);
                Action::ReleaseLands(actor)
            }
        };
        found.push(Step { action, to: to.check_starts() });
    }

    fn seal(&self, to: &mut State, actor: usize, epoch: Epoch, start: Slot) -> Cas {
        match to.lease.sealed_at(self.durability(), epoch, nonce(actor), start) {
            Some(sealed) => {
                to.lease = sealed;
                Cas::Applied
            }
            None if self.mutant == Some(Mutant::SealNotConditional) => {
                to.lease.starts.insert(epoch, start);
                Cas::Applied
            }
            None => Cas::Refused,
        }
    }
}
