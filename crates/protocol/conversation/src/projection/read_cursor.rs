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
    pub epoch: CursorEpoch,
}

/// The shard epoch in which a cursor was written. The cursor covers no message of a later epoch:
/// such a message reuses the seq of one that was lost with its region.
///
/// The encoding is big-endian, so that the later of two rows with equal stamps wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CursorEpoch([u8; 8]);

impl From<CursorEpoch> for Epoch {
    fn from(epoch: CursorEpoch) -> Self {
        Self(u64::from_be_bytes(epoch.0))
    }
}

impl From<Epoch> for CursorEpoch {
    fn from(epoch: Epoch) -> Self {
        Self(epoch.0.to_be_bytes())
    }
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
