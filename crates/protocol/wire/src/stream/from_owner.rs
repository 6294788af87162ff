//! Frames sent by the owner of a shard.

use bytes::Bytes;

use super::{UNSUPPORTED, frame};
use crate::Position;
use crate::change::Home;
use crate::codec::{Unknown, kinds, numbered, write};
use crate::command::{Ack, Answer, Delivery, Refusal};
use crate::ids::{ConversationId, NodeId};
use crate::signal::SignalDelivery;

/// A frame from the owner of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FromOwner {
    /// The response to a request.
    Reply {
        /// The id of the request.
        rid: u64,
        /// The result.
        result: Result<Answer, Refusal>,
    },
    /// The ack that a send will get if its frame commits. The reply still follows.
    Provisional {
        /// The id of the request.
        rid: u64,
        /// The position of the frame.
        at: Position,
        /// The ack, which no client may see before the frame is known to be committed.
        ack: Ack,
    },
    /// Changes to watched conversations, in `ver` order within each conversation.
    Feed {
        /// The changes, oldest first.
        deliveries: Vec<Delivery>,
    },
    /// The watch fell too far behind and was dropped. Watch again from the last `ver` received.
    Lagged {
        /// The conversation.
        conversation: ConversationId,
    },
    /// The conversation has moved to another shard. Retry there, and watch from the last `ver`
    /// received.
    Moved {
        /// The id of the request, or `None` if this frame ends a watch.
        rid: Option<u64>,
        /// The conversation.
        conversation: ConversationId,
        /// The new placement. If a node learns of several, the highest generation wins.
        placement: Home,
    },
    /// A signal in a watched conversation.
    Signal(SignalDelivery),
    /// The last frame of the stream.
    End(StreamEnd),
    /// The owner received a frame of a kind that it does not recognize.
    Unsupported {
        /// The unrecognized kind.
        kind: u16,
    },
    /// A frame from a newer owner.
    Unknown(Unknown),
}

/// The reason an owner closes a shard stream. The owner does no further work on pending requests in
/// this term. Whether a pending command was committed is unknown until it is retried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamEnd {
    /// This node does not own the shard.
    NotOwner {
        /// The owner according to this node.
        owner: Option<NodeId>,
    },
    /// The node is shutting down, or its term has ended.
    Stopping,
    /// A reason from a newer owner.
    Unknown(Unknown),
}

frame!(FromOwner);
numbered!(StreamEnd);

/// The kind of [`FromOwner::Feed`].
const FEED: u16 = 17;

kinds! {
    FromOwner:
    16 => Reply { rid, result },
    FEED => Feed { deliveries },
    18 => Lagged { conversation },
    19 => End(end),
    20 => Moved { rid, conversation, placement },
    21 => Signal(signalled),
    22 => Provisional { rid, at, ack },
    UNSUPPORTED => Unsupported { kind },
}

kinds! {
    StreamEnd:
    1 => NotOwner { owner },
    2 => Stopping,
}

/// Assembles a [`FromOwner::Feed`] from deliveries that were encoded once with
/// [`Delivery::to_bytes`] and are shared between streams.
#[must_use]
pub fn feed_frame(encoded: &[Bytes]) -> Bytes {
    let bytes = encoded.iter().map(Bytes::len).sum::<usize>();
    let mut frame = Vec::with_capacity(16 + bytes);
    frame.extend_from_slice(&FEED.to_be_bytes());
    frame.push(0);
    // Postcard encodes a sequence as its length followed by its elements.
    write(&encoded.len(), &mut frame);
    for delivery in encoded {
        frame.extend_from_slice(delivery);
    }
    Bytes::from(frame)
}
