use serde::{Deserialize, Serialize};
use wire::change::Activity;
use wire::{ConversationId, Position};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// The latest activity note that a user stream received for a conversation. It is a separate row
/// because a note does not contain the fields of the [`InboxRow`](super::InboxRow).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActivityRow {
    /// The user stream.
    pub stream: ConversationId,
    pub last: Activity,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
}

impl WholeRow for ActivityRow {
    const KIND: Kind = Kind::Activity;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.stream)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Conversation(self.last.conversation)
    }
}
