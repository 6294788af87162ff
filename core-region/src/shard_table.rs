//! The state of each shard on this core. The shard's runner writes it, and incoming streams and the
//! status report read it.

use std::collections::HashMap;

use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use wire::{NodeId, ShardId};

use crate::input::TermHandle;
use crate::limits::Limits;

/// The state of one shard on this core.
#[derive(Clone, Debug)]
pub(crate) enum ShardState {
    /// The desired owner has not been determined yet.
    Starting,
    /// Another core should serve the shard. `owner` is that core, if known.
    Elsewhere {
        owner: Option<NodeId>,
    },
    /// This core should serve the shard and is claiming it.
    Claiming,
    /// Like `Claiming`, but requests are already queued for the next term.
    WarmingUp(TermHandle),
    Serving(TermHandle),
    /// This core accepts no new requests and is handing the shard over.
    HandingOver(TermHandle),
}

impl ShardState {
    /// Returns the owner of the shard as known to the core `local`.
    pub(crate) fn owner(&self, local: &NodeId) -> Option<NodeId> {
        match self {
            Self::Starting | Self::Claiming | Self::WarmingUp(_) => None,
            Self::Elsewhere { owner } => owner.clone(),
            Self::Serving(_) | Self::HandingOver(_) => Some(local.clone()),
        }
    }

    /// Returns the term that serves the shard on this core, unless it has ended.
    fn term(&self) -> Option<&TermHandle> {
        match self {
            Self::WarmingUp(term) | Self::Serving(term) | Self::HandingOver(term) => {
                Some(term).filter(|term| !term.inputs.is_closed())
            }
            Self::Starting | Self::Elsewhere { .. } | Self::Claiming => None,
        }
    }

    /// Marks the shard as being handed over.
    pub(crate) fn hand_over(&mut self) {
        if let Self::Serving(term) = self {
            *self = Self::HandingOver(term.clone());
        }
    }
}

/// The handover queue of each shard. Its capacity is one, because a second request adds no
/// information.
pub(crate) type HandoffSenders = HashMap<ShardId, mpsc::Sender<NodeId>>;

/// The state of every shard that this core may have to serve.
pub(crate) struct ShardTable {
    shards: HashMap<ShardId, watch::Receiver<ShardState>>,
}

/// The error for a stream to a shard that this core does not serve.
#[derive(Debug)]
pub(crate) struct NotOwner {
    /// The probable owner, if known.
    pub(crate) owner: Option<NodeId>,
}

impl ShardTable {
    pub(crate) fn new(
        shards: impl IntoIterator<Item = (ShardId, watch::Receiver<ShardState>)>,
    ) -> Self {
        Self { shards: shards.into_iter().collect() }
    }

    /// Returns whether the shard belongs to one of this core's zones.
    pub(crate) fn contains(&self, shard: &ShardId) -> bool {
        self.shards.contains_key(shard)
    }

    /// Returns the term that serves the shard, waiting for a bounded time while it is being
    /// claimed. Cancel safe.
    ///
    /// # Errors
    /// Fails if this core does not serve the shard within the time set in [`Limits`].
    pub(crate) async fn term(
        &self,
        shard: &ShardId,
        limits: &Limits,
    ) -> Result<TermHandle, NotOwner> {
        let Some(state) = self.shards.get(shard) else { return Err(NotOwner { owner: None }) };
        let mut state = state.clone();
        let started_at = Instant::now();
        loop {
            let (timeout, owner) = {
                let state = state.borrow_and_update();
                if let Some(term) = state.term() {
                    return Ok(term.clone());
                }
                match &*state {
                    // If a term has just ended, the runner is about to publish the next state.
                    ShardState::Serving(_)
                    | ShardState::HandingOver(_)
                    | ShardState::Claiming
                    | ShardState::WarmingUp(_) => (limits.hold_while_claiming, None),
                    ShardState::Starting => (limits.hold_while_elsewhere, None),
                    ShardState::Elsewhere { owner } => (limits.hold_while_elsewhere, owner.clone()),
                }
            };
            let changed = tokio::time::timeout_at(started_at + timeout, state.changed()).await;
            if !matches!(changed, Ok(Ok(()))) {
                return Err(NotOwner { owner });
            }
        }
    }
}
