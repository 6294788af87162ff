//! Reads from the rows of a core's own region, to which the core responds with
//! [`FromOwner::Reply`](super::FromOwner::Reply), and the [`Announcement`]s that tell a core
//! whether those rows are current.

use serde::{Deserialize, Serialize};

use super::{UNSUPPORTED, frame};
use crate::codec::{Unknown, kinds};
use crate::command::{Actor, Query};
use crate::ids::{ConversationId, Epoch, ShardId};

/// A frame to a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ToReplica {
    /// Runs a query if the local region has all of the conversation's changes up to `as_of`.
    Read {
        /// The request id, unique on the stream and echoed in the reply.
        rid: u64,
        /// A member of the conversation as of that change. The edge is responsible for checking
        /// this.
        reader: Actor,
        /// The conversation to read.
        conversation: ConversationId,
        /// The query.
        query: Query,
        /// The change that the replica must have reached.
        as_of: AsOf,
    },
    /// Runs a query if the local region has the last announced change of the conversation, and the
    /// reader is a member as of that change.
    ReadLatest {
        /// The request id, unique on the stream and echoed in the reply.
        rid: u64,
        /// The user. The replica checks the membership.
        reader: Actor,
        /// The conversation to read.
        conversation: ConversationId,
        /// The shard that serves the conversation, as far as the edge knows.
        shard: ShardId,
        /// The query.
        query: Query,
        /// The response must include this change.
        at_least_ver: u64,
    },
    /// Reads the [`Positions`](crate::command::Positions) from which a new session of a user can start.
    Positions {
        /// The request id, unique on the stream and echoed in the reply.
        rid: u64,
        /// The user.
        reader: Actor,
        /// The conversations that the user has left since this Unix time are listed too.
        left_after_ms: u64,
    },
    /// Asks where a conversation has moved. The response is [`Answer::Moving`](crate::command::Answer::Moving).
    Locate {
        /// The request id, unique on the stream and echoed in the reply.
        rid: u64,
        /// A user of the conversation's tenant.
        reader: Actor,
        /// The conversation.
        conversation: ConversationId,
    },
    /// Turns the stream into a stream of [`Announcement`]s. Only cores may send this.
    Subscribe {
        /// Selects the conversations whose IDs name these shards. `None` is malformed.
        origins: Option<Vec<ShardId>>,
    },
    /// Asks for [`Announcement::Heads`]. Only cores of the same region may send this.
    LookUp {
        /// The conversations, for which the receiver is the region's replica.
        conversations: Vec<ConversationId>,
        /// Whether the receiver first reads the times of last messages that it does not know.
        reads_times: bool,
    },
    /// Reports heads that were read at their quorum after the first `LookUp` on this stream.
    Learn {
        /// The heads.
        heads: Vec<StoredHead>,
    },
    /// Asks for the announcements that were [paused](Announcement::Paused).
    Resume,
    /// The replica sent a frame of a kind that this node does not recognize.
    Unsupported {
        /// The unrecognized kind.
        kind: u16,
    },
    /// A frame from a newer node.
    Unknown(Unknown),
}

/// The latest position of a conversation that an edge knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct AsOf {
    /// The `ver` of the latest change.
    pub ver: u64,
    /// The `seq` of the latest message at that change.
    pub seq: u64,
    /// The epoch of that change.
    pub epoch: Epoch,
}

/// A frame from a core to another core, about the heads of conversations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Announcement {
    /// The sender is appending a frame to a shard's log. It may never commit.
    Frame {
        /// The shard.
        shard: ShardId,
        /// The sender's term.
        term: Epoch,
        /// The conversations that the frame changes.
        heads: Vec<AnnouncedHead>,
    },
    /// Sent periodically.
    Terms {
        /// The terms that the sender serves, and whose changes are all either projected or
        /// announced on this stream.
        terms: Vec<(ShardId, Epoch)>,
    },
    /// A busy sender has announced all its frames so far.
    Batch {
        /// Whether it holds further frames back until its next `Batch`.
        is_holding: bool,
    },
    /// Like `Batch`, but the next one may not be sent until [`ToReplica::Resume`] asks for it.
    Paused,
    /// The response to [`ToReplica::LookUp`].
    Heads {
        /// One for each conversation, in the same order.
        heads: Vec<CurrentHead>,
        /// Whether a time could not be read.
        has_failed: bool,
    },
    /// A frame from a newer node.
    Unknown(Unknown),
}

/// The head of a conversation after a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct AnnouncedHead {
    /// The conversation.
    pub conversation: ConversationId,
    /// The `ver` of its last change.
    pub ver: u64,
    /// The `ver` of the frame's last send, edit or deletion. If there is none, this is 0 for a new
    /// conversation and `None` otherwise.
    pub preview_ver: Option<u64>,
    /// Whether the last change moves the conversation to another shard.
    pub has_moved_out: bool,
    /// The time of the frame's last new message, if it has one.
    pub last_message_ms: Option<u64>,
}

/// What a core knows about the latest change of a conversation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct CurrentHead {
    /// The `ver` of the last change, and that of the last send, edit or deletion or else 0.
    pub vers: Option<(u64, u64)>,
    /// The time of the last message in Unix milliseconds, or 0 if there is none.
    pub last_message_ms: Option<u64>,
    /// For how many more milliseconds the change's rows may be on their way to the region.
    pub arriving_ms: u64,
}

/// The head of a conversation in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct StoredHead {
    /// The conversation.
    pub conversation: ConversationId,
    /// The shard that serves it.
    pub shard: ShardId,
    /// See [`CurrentHead::vers`].
    pub vers: (u64, u64),
}

crate::record!(AsOf, AnnouncedHead, CurrentHead, StoredHead);
frame!(ToReplica);
frame!(Announcement);

kinds! {
    Announcement:
    153 => Frame { shard, term, heads },
    154 => Terms { terms },
    155 => Batch { is_holding },
    156 => Paused,
    162 => Heads { heads, has_failed },
}

kinds! {
    ToReplica:
    150 => Read { rid, reader, conversation, query, as_of },
    151 => ReadLatest { rid, reader, conversation, shard, query, at_least_ver },
    152 => Subscribe {; origins },
    157 => Resume,
    158 => Positions { rid, reader, left_after_ms },
    159 => Locate { rid, reader, conversation },
    160 => LookUp { conversations, reads_times },
    161 => Learn { heads },
    UNSUPPORTED => Unsupported { kind },
}
