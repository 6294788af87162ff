use serde::{Deserialize, Serialize};
use wire::change::Invite;
use wire::{ConversationId, Position};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// An invite link to a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InviteRow {
    pub conversation: ConversationId,
    pub invite: Invite,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
}

impl WholeRow for InviteRow {
    const KIND: Kind = Kind::Invite;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Number(self.invite.number.into())
    }
}
