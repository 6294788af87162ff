use serde::{Deserialize, Serialize};
use wire::{ConversationId, Position};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// A summary of the thread that a message started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ThreadRow {
    pub conversation: ConversationId,
    /// The seq of the message that started the thread.
    pub root: u64,
    pub replies: u32,
    /// The seq of the latest reply.
    pub last_seq: u64,
    /// See [`HeadRow::at`](super::HeadRow::at) and [`is_from_before`](super::is_from_before).
    pub at: Position,
}

impl WholeRow for ThreadRow {
    const KIND: Kind = Kind::Thread;

    fn partition(&self) -> Partition {
        Partition::bucket(self.conversation, self.root)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Number(self.root)
    }
}

/// A reply in a thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyRow {
    pub conversation: ConversationId,
    pub root: u64,
    pub seq: u64,
    /// With `at`, this lets an owner recount a thread whose replies are in cold history.
    pub reply_no: u32,
    /// See [`ThreadRow::at`].
    pub at: Position,
}

impl WholeRow for ReplyRow {
    const KIND: Kind = Kind::Reply;

    fn partition(&self) -> Partition {
        Partition::bucket(self.conversation, self.root)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Pair(self.root, self.seq)
    }
}
