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

/// Marks a part of a table or a directory that has split.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitRow {
    pub conversation: ConversationId,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
}

impl WholeRow for SplitRow {
    const KIND: Kind = Kind::Split;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Only
    }
}
