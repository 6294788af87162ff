use serde::{Deserialize, Serialize};
use wire::{ConversationId, Epoch, UserId};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// The seq up to which a user has read a conversation. Sending a message outside a thread
/// advances it.
///
/// The row is keyed by conversation, because user names are unique only within a tenant and a frame
/// of messages does not include the tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadCursorRow {
    pub conversation: ConversationId,
    pub user: UserId,
    pub read_seq: u64,
    /// See [`Receipt::epoch`](wire::receipt::Receipt::epoch).
    pub epoch: Epoch,
}

impl WholeRow for ReadCursorRow {
    const KIND: Kind = Kind::ReadCursor;

    fn partition(&self) -> Partition {
        Partition::of_member(self.conversation, &self.user)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::of_member(self.conversation, &self.user)
    }
}
