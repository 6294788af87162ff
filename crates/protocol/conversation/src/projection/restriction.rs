use serde::{Deserialize, Serialize};
use wire::change::Restriction;
use wire::{ConversationId, Position};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// A ban or mute, which may have ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestrictionRow {
    pub conversation: ConversationId,
    pub restriction: Restriction,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
}

impl WholeRow for RestrictionRow {
    const KIND: Kind = Kind::Restriction;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Number(self.restriction.number.into())
    }
}
