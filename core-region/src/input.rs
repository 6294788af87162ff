//! What comes into the owner task: from streams of edges and other cores, from the shard client of
//! this node, from the salvage.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::time::Instant;
use wire::change::Change;
use wire::command::{Actor, Command, Query};
use wire::signal::Signal;
use wire::{ConversationId, Epoch, UserId};

use crate::outbox::Outbox;

/// The way into the owner task of a shard in one term.
#[derive(Clone, Debug)]
pub(crate) struct TermHandle {
    /// Full: the sender waits. Closed: the term is over.
    pub(crate) inputs: mpsc::Sender<Input>,
}

/// What a stream hands to the owner task of its shard.
pub(crate) struct Input {
    /// Where the answer goes.
    pub(crate) from: Arc<Outbox>,
    pub(crate) ask: Ask,
    /// Of the frame that it came in.
    pub(crate) bytes: usize,
    pub(crate) arrived: Instant,
}

impl Input {
    /// It arrives now.
    pub(crate) fn new(from: Arc<Outbox>, ask: Ask, bytes: usize) -> Self {
        Self { from, ask, bytes, arrived: Instant::now() }
    }
}

/// See [`Input`]. What comes from other nodes has passed the [gate](crate::intake::gate).
#[expect(clippy::large_enum_variant, reason = "a box would cost every message an allocation")]
pub(crate) enum Ask {
    /// The stream is there: it wants to hear when the term ends.
    Attach,
    /// The stream is gone.
    Detach,
    /// See [`wire::stream::ToOwner::Command`].
    Command {
        /// Unique on the stream.
        rid: u64,
        actor: Actor,
        conversation: ConversationId,
        command: Command,
    },
    /// From [`crate::replication::salvage`]: what a region that was left still holds, to be
    /// appended again unless it is here.
    Recover {
        /// Unique on the stream, or not asked for.
        rid: u64,
        /// As it was committed there.
        stranded: Box<Change>,
        /// Of the first message of the conversation that was stranded.
        first_seq: u64,
    },
    /// See [`wire::stream::ToOwner::Query`].
    Query {
        /// Unique on the stream.
        rid: u64,
        /// Who asks; none: an edge, for itself.
        actor: Option<Actor>,
        conversation: ConversationId,
        query: Query,
    },
    /// See [`wire::stream::ToOwner::Watch`].
    Watch {
        /// Unique on the stream.
        rid: u64,
        conversation: ConversationId,
        /// Start after this `ver`; none: after the head.
        after_ver: Option<u64>,
        /// Which of these are members?
        users: Vec<UserId>,
        /// Of the change `after_ver`, as the edge has it.
        after_epoch: Option<Epoch>,
        /// A feed relay sends the changes: only answer.
        relayed: bool,
    },
    /// See [`wire::stream::ToOwner::Unwatch`].
    Unwatch { conversation: ConversationId },
    /// See [`wire::stream::ToOwner::Signal`].
    Signal { actor: Actor, conversation: ConversationId, signal: Signal },
}

impl Ask {
    /// Whether it may change the conversation.
    pub(crate) fn is_command(&self) -> bool {
        matches!(self, Self::Command { .. })
    }

    /// The number of a request that is answered from what the conversation is.
    pub(crate) fn rid(&self) -> Option<u64> {
        match self {
            Self::Command { rid, .. }
            | Self::Recover { rid, .. }
            | Self::Query { rid, .. }
            | Self::Watch { rid, .. } => Some(*rid),
            Self::Attach | Self::Detach | Self::Unwatch { .. } | Self::Signal { .. } => None,
        }
    }
}
