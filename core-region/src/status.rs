//! The externally visible status of a core and its shards.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use consumer::runner::LagObserver;
use conversation::shard::Term;
use limits::overload::Work;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use wire::{NodeId, ShardId, Slot};

use crate::shard_table::ShardState;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoreStatus {
    /// Whether the core is handing its shards over to other cores.
    pub draining: bool,
    /// The shard whose stalled writes have made the core step down. Until its writes succeed again,
    /// other nodes treat it as draining.
    pub stepped_down: Option<ShardId>,
    /// The names of tasks that have panicked. The core is unhealthy if there are any.
    pub panicked: Vec<&'static str>,
    /// Every shard that the core may have to serve.
    pub shards: Vec<ShardStatus>,
    /// The single-region shards that the core follows on behalf of its region.
    pub followers: Vec<FollowerStatus>,
}

impl CoreStatus {
    /// Returns the shards that the core currently serves.
    pub fn serving(&self) -> impl Iterator<Item = &ShardStatus> {
        self.shards
            .iter()
            .filter(|shard| matches!(shard.stage, Stage::Serving | Stage::HandingOver))
    }

    /// Returns whether the core serves every shard that it should.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.shards.iter().all(|shard| !matches!(shard.stage, Stage::Starting | Stage::Claiming))
    }
}

/// The ownership stage of a shard on a core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The desired owner has not been determined yet.
    Starting,
    /// Another core should serve the shard.
    Elsewhere,
    /// This core should serve the shard and is claiming it.
    Claiming,
    /// This core serves the shard.
    Serving,
    /// This core accepts no new requests and is handing the shard over.
    HandingOver,
}

impl ShardState {
    pub(crate) fn stage(&self) -> Stage {
        match self {
            Self::Starting => Stage::Starting,
            Self::Elsewhere { .. } => Stage::Elsewhere,
            Self::Claiming | Self::WarmingUp(_) => Stage::Claiming,
            Self::Serving(_) => Stage::Serving,
            Self::HandingOver(_) => Stage::HandingOver,
        }
    }
}

/// The status of one shard on one core.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardStatus {
    pub shard: ShardId,
    /// The ownership stage on this core.
    pub stage: Stage,
    /// The damage to its log that keeps this core from claiming the shard.
    pub damage: Option<String>,
    /// The current delay of writes to the shard on this core, if it is unusually long.
    pub stall: Option<Stall>,
    /// The owner of the shard, as known to this core.
    pub owner: Option<NodeId>,
    /// The epoch of the last term in which this core served the shard, or 0 if it never did.
    pub epoch: u64,
    /// All slots before this one were committed when this core last served the shard.
    pub committed: u64,
    /// All slots before this one were projected when this core last served the shard.
    pub projected: u64,
    /// The number of cached conversations.
    pub conversations: usize,
    /// Upper estimate of the memory that they use, in bytes.
    pub cached_bytes: usize,
    /// The number of requests in the backlog and in the conversation queues.
    pub waiting: usize,
    /// The kinds of work that are being shed because the queueing delay is too high.
    pub shed: &'static [Work],
    /// The number of forks from lost regions that are still to be salvaged, while this core serves
    /// the shard.
    pub forks: usize,
    /// The consumers of the shard's log, as of the last term that this core served.
    pub consumers: Vec<ConsumerStatus>,
}

/// A wait of at least two seconds that delays the writes to a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stall {
    pub cause: StallCause,
    /// The length of the wait so far, rounded down to about a second.
    pub duration: Duration,
}

/// The operation that delays the writes to a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StallCause {
    /// An append to the log, or a read of the fence.
    Commit,
    /// The same in a term that commits by votes, which arrive through the mesh or the store.
    Votes,
    /// The renewal of this core's timed lease.
    Lease,
    /// The takeover of the shard.
    Claim,
    /// A read of a conversation's state.
    Load,
    /// The projection of committed frames.
    Projection,
}

impl StallCause {
    pub(crate) fn is_commit(self) -> bool {
        matches!(self, Self::Commit | Self::Votes)
    }
}

impl fmt::Display for Stall {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let awaited = match self.cause {
            StallCause::Commit => "the store to confirm a commit",
            StallCause::Votes => "a majority of regions to confirm a commit",
            StallCause::Lease => "the store to renew the timed lease",
            StallCause::Claim => "the takeover to finish",
            StallCause::Load => "the store to return a conversation",
            StallCause::Projection => "the store to accept committed messages",
        };
        write!(formatter, "waiting {} s for {awaited}", self.duration.as_secs())
    }
}

/// The status of one consumer of a shard log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerStatus {
    pub name: &'static str,
    /// The number of committed frames that the consumer has not finished.
    pub lag_frames: u64,
    /// Whether the consumer has failed and is being retried from its cursor.
    pub is_failing: bool,
}

/// The replication progress of a single-region shard in a region that does not serve it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerStatus {
    pub shard: ShardId,
    /// All slots before this one are replicated and projected in this region.
    pub next: u64,
    /// All slots before this one are known in this region to be acknowledged.
    pub committed: u64,
    /// The timestamp of the last processed row, in milliseconds since the Unix epoch. `None` if
    /// this core has not processed a row since it started following.
    pub last_ts_ms: Option<u64>,
    /// Whether this region serves the shard, in which case there is nothing to follow.
    pub serves: bool,
}

/// The shared status to which a shard's term reports its progress. The stage and the owner are read
/// from the [`ShardState`].
pub(crate) struct Progress {
    node: NodeId,
    state: watch::Receiver<ShardState>,
    status: Mutex<ShardStatus>,
    /// Shared by all shards of the core, and notified of each stall.
    stalls: Arc<Notify>,
}

impl Progress {
    pub(crate) fn new(
        shard: ShardId,
        node: NodeId,
        state: watch::Receiver<ShardState>,
        stalls: Arc<Notify>,
    ) -> Self {
        let status = ShardStatus {
            shard,
            stage: Stage::Starting,
            damage: None,
            stall: None,
            owner: None,
            epoch: 0,
            committed: 0,
            projected: 0,
            conversations: 0,
            cached_bytes: 0,
            waiting: 0,
            shed: &[],
            forks: 0,
            consumers: Vec::new(),
        };
        Self { node, state, status: Mutex::new(status), stalls }
    }

    pub(crate) fn shard(&self) -> ShardId {
        self.status.lock().shard
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.state.borrow().stage() == Stage::Serving
    }

    pub(crate) fn is_held_or_claimed(&self) -> bool {
        !matches!(self.state.borrow().stage(), Stage::Starting | Stage::Elsewhere)
    }

    pub(crate) fn stall(&self) -> Option<Stall> {
        self.status.lock().stall
    }

    pub(crate) fn set_stall(&self, stall: Option<Stall>) {
        let previous = std::mem::replace(&mut self.status.lock().stall, stall);
        let lacks_votes = |it: Option<Stall>| it.is_some_and(|it| it.cause == StallCause::Votes);
        if lacks_votes(stall) && !lacks_votes(previous) {
            tracing::warn!("too few regions respond, commits are waiting");
        }
        if stall.is_some() {
            self.stalls.notify_one();
        }
    }

    pub(crate) fn status(&self) -> ShardStatus {
        let state = self.state.borrow();
        let (stage, owner) = (state.stage(), state.owner(&self.node));
        ShardStatus { stage, owner, ..self.status.lock().clone() }
    }

    pub(crate) fn on_term_start(&self, term: &Term) {
        let mut status = self.status.lock();
        status.epoch = term.epoch.0;
        status.committed = term.start.0;
        status.projected = term.start.0;
        status.forks = term.forks.len();
        status.shed = &[];
        status.stall = None;
        status.consumers.clear();
    }

    pub(crate) fn set_damage(&self, damage: Option<String>) {
        self.status.lock().damage = damage;
    }

    pub(crate) fn on_fork_salvaged(&self) {
        let mut status = self.status.lock();
        status.forks = status.forks.saturating_sub(1);
    }

    pub(crate) fn has_forks(&self) -> bool {
        self.status.lock().forks > 0
    }

    pub(crate) fn set_committed(&self, committed: Slot, cached: (usize, usize), waiting: usize) {
        let mut status = self.status.lock();
        status.committed = committed.0;
        (status.conversations, status.cached_bytes) = cached;
        status.waiting = waiting;
    }

    pub(crate) fn set_shed(&self, shed: &'static [Work]) {
        self.status.lock().shed = shed;
    }

    pub(crate) fn set_projected(&self, projected: Slot) {
        self.status.lock().projected = projected.0;
    }
}

impl LagObserver for Progress {
    fn record_lag(&self, name: &'static str, lag_frames: u64, is_failing: bool) {
        let status = ConsumerStatus { name, lag_frames, is_failing };
        let consumers = &mut self.status.lock().consumers;
        match consumers.iter_mut().find(|consumer| consumer.name == name) {
            Some(consumer) => *consumer = status,
            None => consumers.push(status),
        }
    }
}
