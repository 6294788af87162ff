//! Frames sent to the owner of a shard.

use super::{UNSUPPORTED, frame};
use crate::codec::{Unknown, kinds};
use crate::command::{Actor, Command, Query};
use crate::ids::{ConversationId, Epoch, UserId};
use crate::signal::Signal;
use crate::trace::TraceContext;

/// A frame to the owner of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "a box would cost each draft an allocation")]
pub enum ToOwner {
    /// Executes a command.
    Command {
        /// The request id, unique on the stream and echoed in the reply.
        rid: u64,
        /// The requesting user.
        actor: Actor,
        /// The conversation to change.
        conversation: ConversationId,
        /// The command.
        command: Command,
        /// The sender's span, if the request is sampled.
        trace: Option<TraceContext>,
    },
    /// Runs a query.
    Query {
        /// The request id, unique on the stream and echoed in the reply.
        rid: u64,
        /// The requesting user, or `None` if the edge queries on its own behalf.
        actor: Option<Actor>,
        /// The conversation to read.
        conversation: ConversationId,
        /// The query.
        query: Query,
    },
    /// Subscribes to a conversation's changes. A watch may be repeated to check the membership of
    /// more users.
    Watch {
        /// The request id, unique on the stream and echoed in the reply.
        rid: u64,
        /// The conversation to watch.
        conversation: ConversationId,
        /// The `ver` to start after. `None` starts after the latest change.
        after_ver: Option<u64>,
        /// The users whose membership the response reports.
        users: Vec<UserId>,
        /// The epoch of change `after_ver` at the edge, if known. After a fork the owner may have a
        /// different change at that `ver`, and the watch then starts where the histories diverge.
        after_epoch: Option<Epoch>,
        /// If set, the owner only replies, because a feed relay delivers the changes.
        relayed: bool,
    },
    /// Unsubscribes from a conversation's changes.
    Unwatch {
        /// The conversation.
        conversation: ConversationId,
    },
    /// Sends a best-effort signal to the conversation's watchers. There is no reply.
    Signal {
        /// The signalling user.
        actor: Actor,
        /// The conversation.
        conversation: ConversationId,
        /// The signal.
        signal: Signal,
    },
    /// The owner sent a frame of a kind that this node does not recognize.
    Unsupported {
        /// The unrecognized kind.
        kind: u16,
    },
    /// A frame from a newer node.
    Unknown(Unknown),
}

frame!(ToOwner);

impl ToOwner {
    /// Creates a watch for future changes only, with no membership checks.
    #[must_use]
    pub fn watch_from_now(rid: u64, conversation: ConversationId) -> Self {
        let (after_ver, after_epoch, users) = (None, None, Vec::new());
        Self::Watch { rid, conversation, after_ver, users, after_epoch, relayed: false }
    }
}

kinds! {
    ToOwner:
    1 => Command { rid, actor, conversation, command; trace },
    2 => Query { rid, actor, conversation, query },
    3 => Watch { rid, conversation, after_ver, users; after_epoch, relayed },
    4 => Unwatch { conversation },
    5 => Signal { actor, conversation, signal },
    UNSUPPORTED => Unsupported { kind },
}
