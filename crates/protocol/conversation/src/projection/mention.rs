use serde::{Deserialize, Serialize};
use wire::{ConversationId, UserId};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// Records that a message mentioned a user when it was sent or edited. Readers must check the
/// message to see whether it still does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MentionRow {
    pub conversation: ConversationId,
    pub user: UserId,
    pub seq: u64,
}

impl WholeRow for MentionRow {
    const KIND: Kind = Kind::Mention;

    fn partition(&self) -> Partition {
        Partition::bucket(self.conversation, self.seq)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Mention(self.user.clone(), self.seq)
    }
}
