use serde::{Deserialize, Serialize};
use wire::{ConversationId, Position};

use crate::moving::Location;

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// The shard that a conversation is in. Without this row, it is in the shard where it was created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeRow {
    pub conversation: ConversationId,
    pub location: Location,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
    /// See [`MovedOut::followed_ms`](wire::change::MovedOut::followed_ms).
    #[serde(default)]
    pub followed_ms: Option<u64>,
}

impl WholeRow for HomeRow {
    const KIND: Kind = Kind::Home;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Only
    }
}
