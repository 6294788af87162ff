//! A request that waits in the queue of its conversation.

use conversation::dedupe::DedupeEntry;

use crate::input::Input;

/// A request in a conversation's queue.
pub(super) struct QueuedRequest {
    pub(super) input: Input,
    pub(super) lookup: Lookup,
}

/// The state of the deduplication lookup for a request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lookup {
    NotStarted,
    InProgress,
    /// The stored entry, if any, and the number of the conversation's changes that were projected
    /// when the lookup started.
    Done {
        seen: Option<DedupeEntry>,
        projected_at_start: u64,
    },
    /// The lookup failed permanently.
    Failed,
    /// The request needs a message that cannot be read now, and must not delay those behind it.
    ColdUnavailable,
}
