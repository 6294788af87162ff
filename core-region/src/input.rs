//! Requests to the owner task. They come from the streams of edges and other cores, from this
//! node's shard client, and from the salvage.

use std::sync::Arc;

use conversation::sequencer::Conflicts;
use tokio::sync::mpsc;
use tokio::time::Instant;
use wire::change::Change;
use wire::command::{Actor, Command, Query};
use wire::signal::Signal;
use wire::trace::TraceContext;
use wire::{ConversationId, Epoch, TenantId, UserId};

use crate::limits::Limits;
use crate::outbox::Outbox;

/// The tenant and user that a request's share of a resource is counted for. Both are `None` for a
/// node's own request.
#[derive(Default)]
pub(crate) struct Holder {
    pub(crate) tenant: Option<TenantId>,
    pub(crate) user: Option<UserId>,
}

/// Limits concurrent store reads, and serves waiting holders in turn.
pub(crate) type Turns = limits::FairSemaphore<Option<TenantId>, Option<UserId>>;

pub(crate) fn holder(actor: Option<&Actor>) -> Holder {
    Holder {
        tenant: actor.map(|actor| actor.tenant.clone()),
        user: actor.map(|actor| actor.user.clone()),
    }
}

/// A handle to the owner task of a shard during one term.
#[derive(Clone, Debug)]
pub(crate) struct TermHandle {
    /// The request queue. Senders wait while it is full, and it closes when the term ends.
    pub(crate) inputs: mpsc::Sender<Input>,
}

/// Creates the request queue of an owner task.
pub(crate) fn channel(limits: &Limits) -> (mpsc::Sender<Input>, mpsc::Receiver<Input>) {
    telemetry::queue::channel("core_inputs", limits.queued_per_shard)
}

/// A request from a stream to the owner task of its shard.
pub(crate) struct Input {
    /// The outbox for the reply.
    pub(crate) from: Arc<Outbox>,
    pub(crate) request: OwnerRequest,
    /// The size of the frame that carried the request.
    pub(crate) bytes: usize,
    pub(crate) arrived: Instant,
}

impl Input {
    /// Creates an input with the current time as its arrival time.
    pub(crate) fn new(from: Arc<Outbox>, request: OwnerRequest, bytes: usize) -> Self {
        Self { from, request, bytes, arrived: Instant::now() }
    }
}

/// The content of an [`Input`]. Requests from other nodes have passed the
/// [gate](crate::intake::gate).
#[expect(clippy::large_enum_variant, reason = "boxing would add an allocation per message")]
pub(crate) enum OwnerRequest {
    /// Registers a stream, so that it is notified when the term ends.
    Attach,
    /// Unregisters a closed stream.
    Detach,
    /// See [`wire::stream::ToOwner::Command`].
    Command {
        /// The request ID, unique within the stream.
        rid: u64,
        actor: Actor,
        conversation: ConversationId,
        command: Command,
        trace: Option<TraceContext>,
    },
    /// A change stranded in a failed-over region, from [`crate::replication::salvage`]. It is
    /// appended again unless the conversation already contains it.
    Recover {
        /// The request ID. It need not be unique if the sender ignores it.
        rid: u64,
        /// The change as it was committed in that region.
        stranded: Box<Change>,
        /// The seq of the conversation's first stranded message.
        first_seq: u64,
        /// The conversation's stranded changes that are submitted together with this one.
        batch: Arc<Conflicts>,
    },
    /// See [`wire::stream::ToOwner::Query`].
    Query {
        /// The request ID, unique within the stream.
        rid: u64,
        /// The requesting user, or `None` if an edge queries on its own behalf.
        actor: Option<Actor>,
        conversation: ConversationId,
        query: Query,
    },
    /// See [`wire::stream::ToOwner::Watch`].
    Watch {
        /// The request ID, unique within the stream.
        rid: u64,
        conversation: ConversationId,
        /// The `ver` after which to start, or `None` to start after the head.
        after_ver: Option<u64>,
        /// The users whose membership the reply should report.
        users: Vec<UserId>,
        /// The epoch of the edge's copy of the change `after_ver`.
        after_epoch: Option<Epoch>,
        /// If set, a feed relay delivers the changes, and the owner only sends the reply.
        relayed: bool,
    },
    /// See [`wire::stream::ToOwner::Unwatch`].
    Unwatch { conversation: ConversationId },
    /// See [`wire::stream::ToOwner::Signal`].
    Signal { actor: Actor, conversation: ConversationId, signal: Signal },
}

impl OwnerRequest {
    /// Returns whether this is a command, which may change the conversation.
    pub(crate) fn is_command(&self) -> bool {
        matches!(self, Self::Command { .. })
    }

    pub(crate) fn holder(&self) -> Holder {
        holder(match self {
            Self::Command { actor, .. } | Self::Signal { actor, .. } => Some(actor),
            Self::Query { actor, .. } => actor.as_ref(),
            Self::Attach
            | Self::Detach
            | Self::Recover { .. }
            | Self::Watch { .. }
            | Self::Unwatch { .. } => None,
        })
    }

    /// Returns the request ID, or `None` for requests that get no reply.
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
