use serde::{Deserialize, Serialize};
use wire::{ConversationId, Position, UserId};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// A current or former member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRow {
    pub conversation: ConversationId,
    pub user: UserId,
    /// The first seq that may count as unread.
    pub joined_seq: u64,
    /// Whether the user left or was removed. The row is kept so that an older row cannot restore
    /// the membership.
    pub gone: bool,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
    /// The `ver` at which another member removed the user. 0 for a member, and for a user who left
    /// or was banned.
    pub removed_ver: u64,
}

impl WholeRow for MemberRow {
    const KIND: Kind = Kind::Member;

    fn partition(&self) -> Partition {
        Partition::of_member(self.conversation, &self.user)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::of_member(self.conversation, &self.user)
    }
}
