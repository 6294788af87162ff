//! Reads from a core whose region replicates a conversation but does not serve it. The core
//! responds with [`FromOwner::Reply`](super::FromOwner::Reply).

use serde::{Deserialize, Serialize};

use super::{UNSUPPORTED, frame};
use crate::codec::{Unknown, kinds};
use crate::command::{Actor, Query};
use crate::ids::{ConversationId, Epoch};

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

crate::record!(AsOf);
frame!(ToReplica);

kinds! {
    ToReplica:
    150 => Read { rid, reader, conversation, query, as_of },
    UNSUPPORTED => Unsupported { kind },
}
