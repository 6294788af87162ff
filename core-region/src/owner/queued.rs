//! A request that waits in the queue of its conversation.

use std::time::Duration;

use conversation::dedupe::DedupeEntry;
use conversation::sequencer::Conversation;
use wire::ShardId;
use wire::command::Query;

use crate::input::{Input, OwnerRequest};

/// After this time, a move that an edge expects no longer holds other requests.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// A request in a conversation's queue.
pub(super) struct QueuedRequest {
    pub(super) input: Input,
    pub(super) lookup: Lookup,
}

impl QueuedRequest {
    /// Returns whether this is a [`Query::Arrival`] for a move that `shard` has yet to learn of.
    pub(super) fn awaits_move(&self, conversation: &Conversation, shard: ShardId) -> bool {
        let OwnerRequest::Query { query: Query::Arrival { generation }, .. } = &self.input.request
        else {
            return false;
        };
        conversation.check_served_by(shard).is_err_and(|home| home.generation < *generation)
            && self.input.arrived.elapsed() < ARRIVAL_TIMEOUT
    }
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
