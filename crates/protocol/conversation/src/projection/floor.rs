use serde::{Deserialize, Serialize};
use wire::change::Expired;
use wire::{ConversationId, Position};

use super::RowBuilder;
use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// The retention floor of a conversation. There is no row until a message has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloorRow {
    pub conversation: ConversationId,
    /// The messages before this seq have expired.
    pub first_seq: u64,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
}

impl WholeRow for FloorRow {
    const KIND: Kind = Kind::Floor;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Only
    }
}

impl RowBuilder {
    pub(super) fn expired(
        &mut self,
        conversation: ConversationId,
        expired: &Expired,
        at: Position,
    ) {
        self.put(&FloorRow { conversation, first_seq: expired.first_seq, at }, at);
        if let Some(pins) = &expired.pins {
            self.pins(conversation, pins, at);
        }
    }
}
