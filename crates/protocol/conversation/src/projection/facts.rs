use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use wire::{ConversationId, Position, TenantId, UserId};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// The properties of a conversation at its creation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FactsRow {
    pub conversation: ConversationId,
    pub tenant: TenantId,
    /// The name, if the conversation is a group.
    pub name: Option<SmolStr>,
    /// The user who created the conversation.
    pub by: UserId,
    /// Creation time, in milliseconds since the Unix epoch.
    pub ts_ms: u64,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
    /// See [`Created::follows_members`](wire::change::Created::follows_members).
    #[serde(default)]
    pub follows_members: bool,
}

impl WholeRow for FactsRow {
    const KIND: Kind = Kind::Facts;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Only
    }
}
