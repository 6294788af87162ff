use serde::{Deserialize, Serialize};
use wire::{ConversationId, Position};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// The last message of a conversation. It is separate from the head row because other changes, such
/// as membership changes, do not contain it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastMessageRow {
    pub conversation: ConversationId,
    /// The conversation's `head_seq`, which is 0 if this row does not exist.
    pub seq: u64,
    /// Time at which the message was sequenced, in milliseconds since the Unix epoch.
    pub ts_ms: u64,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
}

impl WholeRow for LastMessageRow {
    const KIND: Kind = Kind::LastMessage;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Only
    }
}
