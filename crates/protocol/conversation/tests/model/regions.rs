//! A model of single-region shards across two regions. Claimants, owners, salvage and a consumer
//! run the production state machines against a store in which each region has its own quorum.
//!
//! **The store.** A write in one region is immediately in flight to the other, and may arrive
//! whenever that region is read. In each region, a write is either *durable* or not: a quorum read
//! there returns every durable write and any subset of the writes in flight. Each row is thus a
//! regular register, which allows every behavior of three replicas and more. For example, a row
//! returned by one read may be missing from the next until it is rewritten. A multi-row read must
//! return everything that was durable at the earliest time it could have been issued, and may
//! return anything in flight when it ends. The lease row and the core leases are linearizable, and
//! writes to them have known outcomes. Conditional writes with unknown outcomes are covered by
//! `world.rs`, with the same state machines.
//!
//! **Time** is reduced to the guarantee of the timed leases: when a claimant's wait ends, the
//! leases that it observed have expired. `world/timed.rs` verifies this for the worst clocks that
//! the margin allows. `bad_clock` removes the guarantee.
//!
//! **Clients** send each message to any owner until it is acknowledged.
//!
//! **Crashes** need no step of their own, because a process that takes no further steps has
//! crashed.
//!
//! **Invariants** are in `check.rs`.

mod check;
mod claimant;
mod owner;
mod reader;

use bytes::Bytes;
use hearth_conversation::consumer::Consumer;
use hearth_conversation::log::LogRow;
use hearth_conversation::shard::takeover::Claimant;
use hearth_conversation::shard::{
    ClockError, FenceMode, Fork, Incarnation, Lease, Nonce, Owner, Salvage, Starts, Takeover,
    Timing,
};
use std::time::Duration;
use wire::{Durability, Epoch, NodeId, Position, RegionId, Slot};

use crate::search::{Model, Step};

/// Limits on the size of the state space.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) slots: u64,
    pub(crate) epochs: u64,
    pub(crate) messages: usize,
    /// The region (0 or 1) of each process that makes one attempt to claim the shard. Processes in
    /// the same region are adjacent.
    pub(crate) claimants: &'static [usize],
    /// Whether leases may fail to expire on time.
    pub(crate) bad_clock: bool,
    /// Whether owners may release the shard.
    pub(crate) releases: bool,
    /// Whether owners query the store for every message that was not sent in their own term.
    pub(crate) forgetful: bool,
    /// The region in which a consumer reads the log, if any.
    pub(crate) reader: Option<usize>,
}

/// A deliberate bug in the drivers or the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
    /// A claim changes the shard's acting region immediately, instead of when it is sealed.
    UnsealedClaimSetsRegion,
    /// A claimant revokes only the current owner's lease instead of all in the old region.
    OnlyCurrentLeaseRevoked,
    /// A claimant lists the cores before it reads the lease row, and so misses newer cores.
    CoresListedBeforeLeaseRead,
    /// The owner acknowledges without checking whether its timed lease has expired.
    NoLeaseCheck,
    /// The owner ignores the fence in its own region.
    NoLocalFence,
    /// The owner accepts a dedupe row without validating it against the epoch starts.
    DedupeRowsNotValidated,
    /// Dedupe rows are ordered by wall clock instead of log position, so an older epoch wins.
    WallClockStamps,
    /// A salvage appends the old region's messages without checking for duplicates.
    NoDedupeInSalvage,
    /// A salvage reads the old region's log without raising the fence there.
    OldRegionNotFenced,
    /// A salvage reads one replica instead of a quorum, and so may miss durable rows.
    SalvageReadsOneReplica,
    /// The owner closes a fork before the salvaged messages are committed.
    ForkClosedBeforeCommit,
    /// A claimant starts its term at the committed mark, even if the tail that it read is shorter.
    SealAtCommitMark,
    /// The reported loss counts every truncated row, including those never acknowledged.
    LossCountsUncommittedRows,
    /// The reported loss is based on the highest committed mark, even one from a truncated term.
    LossUsesStaleCommitMark,
    /// A claimant ignores the end of the log that the previous owner recorded on release.
    ReleasedEndIgnored,
    /// A consumer takes the committed mark with the highest slot, regardless of its epoch.
    CommitMarkEpochIgnored,
    /// A consumer does not rewind its cursor after a fork truncates the log.
    NoRewind,
}

pub(crate) struct World {
    pub(crate) bounds: Bounds,
    pub(crate) mutant: Option<Mutant>,
    pub(crate) nodes: Vec<NodeId>,
}

const SLOTS_MAX: u64 = 4;
const EPOCHS_MAX: u64 = 4;
const POSITIONS: usize = (SLOTS_MAX * EPOCHS_MAX) as usize;
const MESSAGES_MAX: usize = 2;

/// A bit set of log positions, in (epoch, slot) order.
type PositionSet = u16;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct State {
    lease: Lease,
    sites: [RegionStore; 2],
    /// The message in the row at each position, numbered from 1. 0 if no such row has been written.
    content: [u8; POSITIONS],
    /// Dedupe rows in flight: the positions that they record for each message.
    dedupe: [PositionSet; MESSAGES_MAX],
    /// Committed marks in flight.
    marks: u32,
    actors: Vec<Actor>,
    cores: Vec<Core>,
    /// Whether each message has been acknowledged to its client.
    acked: [bool; MESSAGES_MAX],
    /// Positions that were acknowledged, or served as committed at the start of a term.
    committed: PositionSet,
    reader: Option<Reader>,
}

/// The state of one region's quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct RegionStore {
    /// The durable log rows.
    durable: PositionSet,
    fence: u8,
    /// Fence writes in flight, one bit per epoch.
    fences: u8,
    /// The durable dedupe row of each message: the bit index of its position plus one, or 0 if
    /// there is none.
    dedupe: [u8; MESSAGES_MAX],
}

/// The timed lease of an actor's process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Core {
    registered: bool,
    revoked: bool,
    /// Whether the lease has expired according to every correct clock.
    expired: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Actor {
    Claimant {
        machine: Box<Takeover>,
        /// The epoch starts as the claimant last read them.
        starts: Starts,
        /// Rows that the tail read must return.
        required: PositionSet,
        /// Mutant only: the cores that were registered before the lease row was read.
        listed: Option<u8>,
    },
    Owner(Box<Serving>),
    Gone,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Serving {
    owner: Owner,
    start: Slot,
    starts: Starts,
    forks: Vec<Fork>,
    salvage: Option<Salvage>,
    /// Rows that the read of the old region must return.
    required: PositionSet,
    /// Messages found in the old region that have not been offered yet, in reverse order.
    stranded: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Reader {
    consumer: Consumer,
    starts: Starts,
    /// The epoch of the row consumed for each slot.
    view: [u8; SLOTS_MAX as usize],
}

/// A step of the model. The first field is the index of the actor.
#[derive(Clone, Copy, Debug)]
#[allow(dead_code, reason = "shown in traces")]
pub(crate) enum Action {
    /// Mutant only: a claimant lists the registered cores before it reads the lease row.
    ListCores(usize),
    /// A claimant reads the shard's lease row.
    ReadLease(usize),
    /// A claimant reads the timed leases of the cores (processes) in the previous owner's region.
    ReadCoreLeases(usize),
    /// A claimant waits until the leases that it read have expired, and revokes them.
    WaitAndRevoke(usize),
    /// A claimant tries to claim the next epoch with a conditional write to the lease row.
    Claim(usize),
    /// A claimant's fence write becomes durable in its own region.
    WriteFence(usize),
    /// A claimant reads the committed mark, which may be stale or missing.
    ReadCommitMark(usize),
    /// A claimant reads the log tail in its own region.
    ReadTail(usize),
    /// A claimant makes the tail rows that it read durable in its own region.
    RewriteTail(usize),
    /// A claimant tries to record its epoch's first slot, and becomes the owner if it succeeds.
    Seal(usize),
    /// An owner appends the given message.
    Append(usize, u8),
    /// An owner finds that the given message is a duplicate, and acknowledges it without a write.
    AcknowledgeDuplicate(usize, u8),
    /// An owner's write for the given slot becomes durable in its own region.
    AppendDurable(usize, u64),
    /// An owner checks the fence and its timed lease, and acknowledges the durable slots.
    Acknowledge(usize),
    /// An owner reads a fence from a later epoch and stops.
    StopOnFence(usize),
    /// An owner gives up the shard and records where its log ends.
    Release(usize),
    /// An owner starts a salvage by raising the fence in the old region.
    FenceOldRegion(usize),
    /// An owner reads the rows that a fork left behind in the old region.
    ReadOldRegion(usize),
    /// An owner appends the given message from the old region, unless it is a duplicate.
    SalvageMessage(usize, u8),
    /// An owner reports that the messages it read from the old region are all committed.
    FinishSalvageBatch(usize),
    /// An owner removes a salvaged fork from the lease row, or reads the row to confirm this.
    CloseFork(usize),
    /// The consumer reads the log up to a committed mark, or rewinds after a fork.
    Consume,
}

fn bit(at: Position) -> usize {
    ((at.epoch.0 - 1) * SLOTS_MAX + at.slot.0) as usize
}

fn position(bit: usize) -> Position {
    Position { epoch: Epoch(bit as u64 / SLOTS_MAX + 1), slot: Slot(bit as u64 % SLOTS_MAX) }
}

fn positions(set: PositionSet) -> impl DoubleEndedIterator<Item = Position> {
    (0..POSITIONS).filter(move |bit| set & (1 << bit) != 0).map(position)
}

fn region(site: usize) -> RegionId {
    RegionId(site as u16 + 1)
}

fn site(region: RegionId) -> usize {
    usize::from(region.0) - 1
}

fn nonce(actor: usize) -> Nonce {
    Nonce(actor as u128 + 1)
}

static FRAMES: [u8; 3] = [0, 1, 2];

fn frame(message: u8) -> Bytes {
    Bytes::from_static(&FRAMES[usize::from(message)..=usize::from(message)])
}

type Steps = Vec<Step<State, Action>>;

impl Model for World {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        assert!(self.bounds.slots <= SLOTS_MAX && self.bounds.epochs <= EPOCHS_MAX);
        assert!(self.bounds.messages <= MESSAGES_MAX);
        let actor = |index| Actor::Claimant {
            machine: Box::new(Takeover::new(self.claimant(index))),
            starts: Starts::default(),
            required: 0,
            listed: None,
        };
        let mut acked = [true; MESSAGES_MAX];
        acked[..self.bounds.messages].fill(false);
        State {
            lease: Lease::default(),
            sites: Default::default(),
            content: [0; POSITIONS],
            dedupe: [0; MESSAGES_MAX],
            marks: 0,
            actors: (0..self.bounds.claimants.len()).map(actor).collect(),
            cores: vec![Core::default(); self.bounds.claimants.len()],
            acked,
            committed: 0,
            reader: self.bounds.reader.map(|_| Reader {
                consumer: Consumer::new(None),
                starts: Starts::default(),
                view: [0; SLOTS_MAX as usize],
            }),
        }
    }

    fn steps(&self, state: &State, found: &mut Steps) {
        let mut idle = [false; 2];
        for (actor, actor_state) in state.actors.iter().enumerate() {
            match actor_state {
                Actor::Claimant { machine, .. } => {
                    // Claimants in one region that have not started are interchangeable, so only
                    // one needs to be explored.
                    let untouched = !state.cores[actor].registered;
                    let idle = &mut idle[self.bounds.claimants[actor]];
                    if !(untouched && *idle) {
                        self.claimant_steps(state, actor, machine, found);
                    }
                    *idle |= untouched;
                }
                Actor::Owner(serving) => self.owner_steps(state, actor, serving, found),
                Actor::Gone => {}
            }
        }
        if let Some(reader) = &state.reader {
            self.reader_steps(state, reader, found);
        }
        for step in found.iter_mut() {
            if let Ok(state) = &mut step.to {
                self.reduce(state);
            }
        }
    }

    /// Every message is acknowledged, the last allowed epoch is serving, and nothing is left to
    /// salvage.
    fn is_goal(&self, state: &State) -> bool {
        let last = state.lease.epoch == Epoch(self.bounds.epochs) && state.lease.sealed;
        last && state.lease.forks.is_empty() && state.acked.iter().all(|&acked| acked)
    }
}

impl World {
    fn claimant(&self, actor: usize) -> Claimant {
        let clocks = ClockError { rate_ppm_max: 0, granularity: Duration::ZERO };
        let timing = Timing::new(Duration::from_secs(2), Duration::from_secs(1), clocks)
            .expect("the margin is valid for perfect clocks");
        Claimant {
            nonce: nonce(actor),
            region: region(self.bounds.claimants[actor]),
            durability: Durability::Region,
            fence_mode: FenceMode::Lease,
            incarnation: Some(Incarnation { nonce: nonce(actor), timing }),
        }
    }

    /// Returns the possible results of a dedupe lookup in a region. Each is the highest-ranked
    /// position among the rows that have arrived there.
    fn dedupe_lookups(&self, state: &State, site: usize, message: u8) -> Vec<Option<Position>> {
        let index = usize::from(message) - 1;
        let durable = state.sites[site].dedupe[index];
        let mut results = vec![durable.checked_sub(1).map(|bit| position(usize::from(bit)))];
        let floor = results[0].map(|at| self.rank(at));
        let higher = positions(state.dedupe[index])
            .filter(|&at| floor.is_none_or(|floor| self.rank(at) > floor));
        results.extend(higher.map(Some));
        results
    }

    /// Ranks positions by (epoch, slot). With wall-clock stamps, the old region's clock is ahead,
    /// so the older epoch wins.
    fn rank(&self, at: Position) -> (u64, Slot) {
        let wall = self.mutant == Some(Mutant::WallClockStamps);
        (if wall { EPOCHS_MAX - at.epoch.0 } else { at.epoch.0 }, at.slot)
    }

    /// Discards state that can no longer be observed.
    fn reduce(&self, state: &mut State) {
        let fenced = |actor: usize, epoch: Epoch| {
            u64::from(state.sites[self.bounds.claimants[actor]].fence) > epoch.0
                && self.mutant != Some(Mutant::NoLocalFence)
        };
        // An owner that is certain to see the fence acknowledges nothing more, and anything that it
        // appends now it could have appended earlier.
        let gone: Vec<usize> = (state.actors.iter().enumerate())
            .filter(|(actor, actor_state)| matches!(actor_state, Actor::Owner(serving) if fenced(*actor, serving.owner.epoch())))
            .map(|(actor, _)| actor)
            .collect();
        for actor in gone {
            state.actors[actor] = Actor::Gone;
        }
        for site in &mut state.sites {
            // Drop in-flight fences that do not exceed the current one.
            site.fences &= u8::MAX.checked_shl(u32::from(site.fence) + 1).unwrap_or(0);
        }
    }
}

impl State {
    fn row(&self, at: Position) -> Option<LogRow> {
        let message = self.content[bit(at)];
        (message != 0).then(|| LogRow { at, frame: frame(message) })
    }

    /// Returns the possible results of a read starting at `from`, restricted to consecutive rows
    /// that are valid according to `starts`. There is one result for each position at which the
    /// read may end.
    fn possible_reads(
        &self,
        from: Slot,
        starts: &Starts,
        required: PositionSet,
    ) -> Vec<Vec<LogRow>> {
        let mut reads = Vec::new();
        let mut rows = Vec::new();
        for slot in (from.0..SLOTS_MAX).map(Slot) {
            let owner = starts.owner_of(slot);
            let Some(row) = owner.and_then(|epoch| self.row(Position { epoch, slot })) else {
                break;
            };
            if required & (1 << bit(row.at)) == 0 {
                reads.push(rows.clone());
            }
            rows.push(row);
        }
        reads.push(rows);
        reads
    }
}
