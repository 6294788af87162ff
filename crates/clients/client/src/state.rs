//! The state of the connection, which `service` publishes.

/// The state of a client's connection.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum State {
    /// The client is connecting to an edge.
    Connecting,
    /// A session is established.
    Connected {
        /// The name of the edge's region.
        region: String,
        /// The URL of the edge.
        edge: String,
    },
    /// The client is disconnected and waiting to retry.
    Waiting {
        /// The reason the last attempt or session failed.
        why: String,
    },
    /// The client has stopped permanently.
    Closed {
        /// Human-readable reason.
        why: String,
    },
}
