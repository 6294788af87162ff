//! Error types. Each documents whether the operation had any effect.

use wire::NodeId;

/// An error from starting the mesh. Nothing is left running.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The UDP socket could not be bound.
    #[error("cannot bind {bind}: {error}")]
    Bind {
        /// The bind address.
        bind: std::net::SocketAddr,
        /// The underlying error.
        error: std::io::Error,
    },
    /// The certificate does not belong to this node or to this mesh.
    #[error("this node's certificate: {0}")]
    Identity(#[from] crate::proof::IdentityError),
}

/// An error from opening a channel. The peer has not accepted the channel.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// No address is known for the peer yet.
    #[error("{0}: no address known")]
    Unknown(NodeId),
    /// The peer could not be reached in time, either directly or through a third region.
    #[error("{peer}: unreachable: {reason}")]
    Unreachable {
        /// The peer that could not be reached.
        peer: NodeId,
        /// The error from the last attempt.
        reason: String,
    },
    /// This node's mesh has stopped.
    #[error("the mesh has stopped")]
    Stopped,
}

/// An error from sending frames.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The frame exceeds [`wire::limits::MESH_FRAME_BYTES`]. It was not sent, and the channel stays
    /// open.
    #[error("a frame of {0} bytes is over the limit")]
    TooLarge(usize),
    /// The peer stopped reading, or the link was lost. The channel is closed, and the peer may or
    /// may not have received the last frames.
    #[error("the channel is broken: {0}")]
    Broken(String),
}

/// An error from receiving frames. The channel is closed. All earlier frames were complete.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecvError {
    /// The peer announced a frame that exceeds the size limit, so its stream was stopped.
    #[error("a frame of {0} bytes was announced, over the limit")]
    TooLarge(usize),
    /// The stream ended inside a frame.
    #[error("the stream ended inside a frame")]
    Truncated,
    /// The peer has reset the stream, or the link is lost.
    #[error("the channel is broken: {0}")]
    Broken(String),
}
