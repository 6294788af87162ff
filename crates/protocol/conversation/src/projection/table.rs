use serde::{Deserialize, Serialize};
use wire::change::Stored;
use wire::{ConversationId, Position};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// A table entry or its tombstone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryRow {
    /// A registry or a user stream.
    pub conversation: ConversationId,
    pub stored: Stored,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
}

impl WholeRow for EntryRow {
    const KIND: Kind = Kind::Entry;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Name(self.stored.key.clone())
    }
}
