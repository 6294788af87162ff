use serde::{Deserialize, Serialize};
use wire::change::Role;
use wire::{ConversationId, Position, UserId};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// A member's role. It is a separate row because a role change does not contain the member's join
/// position. The role applies only while the [`MemberRow`](super::MemberRow) is not marked as gone.
/// Every join writes both rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleRow {
    pub conversation: ConversationId,
    pub user: UserId,
    pub role: Role,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
}

impl WholeRow for RoleRow {
    const KIND: Kind = Kind::Role;

    fn partition(&self) -> Partition {
        Partition::of_member(self.conversation, &self.user)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::of_member(self.conversation, &self.user)
    }
}
