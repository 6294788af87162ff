use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use wire::{ConversationId, UserId};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// The number of users who reacted to a message with one emoji.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReactionRow {
    pub conversation: ConversationId,
    pub seq: u64,
    pub emoji: SmolStr,
    /// 0 once all of these reactions have been removed.
    pub count: u32,
}

impl WholeRow for ReactionRow {
    const KIND: Kind = Kind::Reaction;

    fn partition(&self) -> Partition {
        Partition::bucket(self.conversation, self.seq)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Reaction(self.seq, self.emoji.clone())
    }
}

/// One user's reaction to a message with one emoji.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReactorRow {
    pub conversation: ConversationId,
    pub seq: u64,
    pub emoji: SmolStr,
    pub user: UserId,
    /// `false` once the reaction has been removed.
    pub active: bool,
}

impl WholeRow for ReactorRow {
    const KIND: Kind = Kind::Reactor;

    fn partition(&self) -> Partition {
        Partition::bucket(self.conversation, self.seq)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Reactor(self.user.clone(), self.seq, self.emoji.clone())
    }
}
