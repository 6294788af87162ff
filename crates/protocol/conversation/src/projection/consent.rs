use serde::{Deserialize, Serialize};
use wire::change::Consented;
use wire::{ConversationId, Position};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// A user's latest [consent](crate::consent) to a conversation. It is not part of the
/// [`InboxRow`](super::InboxRow), because its note can overtake that of the join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsentRow {
    /// The user stream.
    pub stream: ConversationId,
    pub consented: Consented,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
}

impl WholeRow for ConsentRow {
    const KIND: Kind = Kind::Consent;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.stream)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Conversation(self.consented.conversation)
    }
}
