use serde::{Deserialize, Serialize};
use wire::change::Expired;
use wire::{ConversationId, Position};

use super::row::{ClusteringKey, Kind, Partition, StampedRow, WholeRow};
use super::{RowBuilder, stamp_of_receipt};

/// The retention floor of a conversation. There is no row until a message has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloorRow {
    pub conversation: ConversationId,
    /// The messages before this seq have expired.
    pub first_seq: u64,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
}

impl FloorRow {
    /// Returns the row that every region must have before a single-region shard commits this floor,
    /// so that no failover can lower it. It has no valid position, like a row whose frame was lost.
    #[must_use]
    pub fn ahead_of_commit(conversation: ConversationId, first_seq: u64) -> StampedRow {
        let row = Self { conversation, first_seq, at: Position::default() };
        StampedRow::new(&row, row.stamp())
    }

    /// The higher floor wins, and of two equal ones the one that was committed.
    fn stamp(&self) -> Position {
        stamp_of_receipt(2 * self.first_seq + u64::from(self.at != Position::default()))
    }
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
        let row = FloorRow { conversation, first_seq: expired.first_seq, at };
        self.put(&row, row.stamp());
        if let Some(pins) = &expired.pins {
            self.pins(conversation, pins, at);
        }
    }
}
