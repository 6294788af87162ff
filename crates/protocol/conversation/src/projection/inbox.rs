use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use wire::change::{Change, Left, StreamPosition};
use wire::{ConversationId, Position};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// A conversation listed in a user stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InboxRow {
    /// The user stream.
    pub stream: ConversationId,
    pub conversation: ConversationId,
    /// The name, if the conversation is a group.
    pub name: Option<SmolStr>,
    /// The first seq that may count as unread.
    pub joined_seq: u64,
    /// The conversation's `ver` in the last membership note that was applied.
    pub at_ver: u64,
    /// Whether the user has left. The row is kept so that an older note cannot restore the
    /// conversation.
    pub left: bool,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
    /// Time at which the user stream recorded the join or leave, in milliseconds since the Unix
    /// epoch.
    pub joined_ms: u64,
    /// See [`Joined::since`](wire::change::Joined::since).
    pub since: StreamPosition,
}

impl InboxRow {
    pub(super) fn left(change: &Change, left: &Left, at: Position) -> Self {
        let Left { conversation, at_ver, since } = *left;
        let (stream, name, joined_seq, joined_ms) = (change.conversation, None, 0, change.ts_ms);
        Self { stream, conversation, name, joined_seq, at_ver, left: true, at, joined_ms, since }
    }
}

impl WholeRow for InboxRow {
    const KIND: Kind = Kind::Inbox;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.stream)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Conversation(self.conversation)
    }
}
