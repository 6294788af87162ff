use wire::ErrorCode;

/// The reason a message was not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The message exceeds a limit, or the edge rejected it permanently. This call did not append
    /// it.
    #[error("{code}: {message}")]
    Refused {
        /// Machine-readable error code.
        code: ErrorCode,
        /// Human-readable description.
        message: String,
    },
    /// The outbox is full ([`crate::Options::outbox_messages`]). Nothing was sent.
    #[error("the outbox is full")]
    Full,
    /// The client or its encryption stopped before an acknowledgement arrived, so the message may
    /// or may not have been appended. Resend it with the same `client_msg_id` to find out.
    #[error("the client has stopped: {0}")]
    Closed(String),
}
