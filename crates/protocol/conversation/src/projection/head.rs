use serde::{Deserialize, Serialize};
use wire::{ConversationId, Epoch, Position};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// The head of a conversation: its latest change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeadRow {
    pub conversation: ConversationId,
    pub head_ver: u64,
    pub epoch: Epoch,
    /// Time at which the change was sequenced, in milliseconds since the Unix epoch.
    pub ts_ms: u64,
    /// The [`stamp`](crate::moving::stamp): a log position, with the epoch that clients see. The
    /// row is valid only if its shard [owns](crate::shard::Starts::owns) that position, because
    /// rows of frames lost with a region may already have been replicated or read.
    pub at: Position,
}

impl WholeRow for HeadRow {
    const KIND: Kind = Kind::Head;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Only
    }
}
