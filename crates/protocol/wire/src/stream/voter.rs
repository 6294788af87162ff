//! Frames between the owner or claimant of a multi-region shard and its voter, a core in another
//! region that accesses that region's replicas on its behalf.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::frame;
use crate::codec::{Unknown, kinds};
use crate::trace::TraceContext;
use crate::{Epoch, Position, Slot};

/// An operation at the local quorum of one region. Each writes first and **then** reads the fence.
/// All of them are idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum VoteRequest {
    /// Only reads the fence.
    Fence,
    /// Writes a log row.
    Append {
        /// The row's key.
        at: Position,
        /// The encoded frame.
        frame: Bytes,
    },
    /// Writes an opening: the epoch of a term and its first slot.
    Open(Position),
    /// Writes the checkpoint.
    Checkpoint(Position),
    /// Raises the fence and then reads a [`Promise`].
    Prepare {
        /// The claimant's epoch.
        epoch: Epoch,
        /// Values for the two max-registers that detect a second claimant of the same epoch.
        bids: Option<[Position; 2]>,
        /// The first slot to read. The default is the region's checkpoint.
        from: Option<Slot>,
    },
}

/// A region's response. It is in favour unless the fence is newer than the requester's epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Vote {
    /// The fence, read after the request's writes had completed.
    pub fence: Epoch,
    /// Empty unless the request was [`VoteRequest::Prepare`].
    pub promise: Promise,
}

/// The state of a region after its fence was raised. It includes everything that the region has
/// voted for in an earlier epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Promise {
    /// The values of the two bid registers.
    pub bids: [Option<Position>; 2],
    /// The newest opening.
    pub opening: Option<Position>,
    /// Everything before this position is projected.
    pub checkpoint: Option<Position>,
    /// The log rows of all epochs, ordered by (slot, epoch).
    pub rows: Vec<(Position, Bytes)>,
    /// The region may have further rows from this slot on.
    pub until: Slot,
}

/// A frame to a voter. One stream serves one term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ToVoter {
    /// Requests a vote.
    Request {
        /// The request id, unique on the stream and echoed in the reply.
        rid: u64,
        /// The operation.
        request: VoteRequest,
        /// The parent spans of a frame's sampled changes, by index in the frame.
        traces: Vec<(usize, TraceContext)>,
    },
    /// The owner's region has voted for a frame.
    Voted {
        /// The frame's position.
        at: Position,
        /// All frames before this slot are committed.
        committed: Slot,
    },
    /// The lease row now describes the sender's term.
    Recorded,
    /// A frame from a newer node.
    Unknown(Unknown),
}

/// A frame from a voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FromVoter {
    /// The response to a request.
    Reply {
        /// The id of the request.
        rid: u64,
        /// `None` if the store failed, the voter is overloaded, or the vote does not fit in a frame.
        vote: Option<Vote>,
    },
    /// A frame from a newer node.
    Unknown(Unknown),
}

/// A frame between an edge and the voter in its region, which confirms
/// [provisional acks](super::FromOwner::Provisional).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommitFrame {
    /// Requests the voter's progress until it has passed this position.
    Await(Position),
    /// The frames of this epoch before this slot are committed.
    Committed(Position),
    /// A frame from a newer node.
    Unknown(Unknown),
}

frame!(CommitFrame);
frame!(ToVoter);
frame!(FromVoter);

kinds! {
    ToVoter:
    240 => Request { rid, request, traces },
    241 => Voted { at, committed },
    242 => Recorded,
}

kinds! {
    FromVoter:
    243 => Reply { rid, vote },
}

kinds! {
    CommitFrame:
    244 => Await(at),
    245 => Committed(mark),
}
