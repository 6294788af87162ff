//! Rows about followed threads and mentions.

use serde::{Deserialize, Serialize};
use wire::change::{Followed, Mentioned, Message, ThreadState};
use wire::{ConversationId, Position, UserId};

use super::RowBuilder;
use super::row::{ClusteringKey, Kind, Partition, WholeRow};

impl RowBuilder {
    /// Records users as followers of the thread that the message is in or may start.
    pub(super) fn followers<'a>(
        &mut self,
        conversation: ConversationId,
        message: &Message,
        users: impl Iterator<Item = &'a UserId>,
        at: Position,
    ) {
        let root = message.draft.thread.unwrap_or(message.seq);
        // The replies to an announcement do not concern everyone.
        let users = users.filter(|user| message.draft.thread.is_some() || !user.is_everyone());
        for user in
            users.filter(|user| !user.is_erased() && !user.is_hook() && !user.is_app()).cloned()
        {
            let is_participant = user == message.sender;
            self.put(
                &FollowerRow { conversation, root, user, seq: message.seq, is_participant, at },
                at,
            );
        }
    }

    pub(super) fn followed(
        &mut self,
        conversation: ConversationId,
        followed: &Followed,
        at: Position,
    ) {
        let Followed { user, root, from_seq: seq, is_root_recovered: is_participant } =
            followed.clone();
        self.put(&FollowerRow { conversation, root, user, seq, is_participant, at }, at);
    }
}

/// A user who replied in a thread, was mentioned in it or followed it. Readers must check the
/// membership, and only the user's stream records an unfollow. The author of the root needs a row
/// only once the root has expired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowerRow {
    pub conversation: ConversationId,
    pub root: u64,
    pub user: UserId,
    /// The message that wrote the row, or the next one after a follow.
    pub seq: u64,
    /// Whether the next reply makes the user follow, if their stream has recorded no choice.
    pub is_participant: bool,
    /// See [`HeadRow::at`](super::HeadRow::at) and [`is_from_before`](super::is_from_before).
    pub at: Position,
}

impl FollowerRow {
    #[must_use]
    pub fn key_of(root: u64, user: &UserId) -> ClusteringKey {
        let key = [&root.to_be_bytes()[..], user.as_str().as_bytes()].concat();
        ClusteringKey::Encoded(key.into())
    }
}

impl WholeRow for FollowerRow {
    const KIND: Kind = Kind::Follower;

    fn partition(&self) -> Partition {
        Partition::bucket(self.conversation, self.root)
    }

    fn key(&self) -> ClusteringKey {
        Self::key_of(self.root, &self.user)
    }
}

/// The seq of the latest reply in any thread of a conversation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewestReplyRow {
    pub conversation: ConversationId,
    pub seq: u64,
}

impl WholeRow for NewestReplyRow {
    const KIND: Kind = Kind::NewestReply;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Only
    }
}

/// An entry in a user's table of [threads](crate::inbox::threads). User streams never fork, so it
/// needs no log position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserThreadRow {
    pub stream: ConversationId,
    pub index: u16,
    pub state: ThreadState,
}

impl WholeRow for UserThreadRow {
    const KIND: Kind = Kind::UserThread;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.stream)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Number(self.index.into())
    }
}

/// Like [`UserThreadRow`], for the table of mentions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserMentionRow {
    pub stream: ConversationId,
    pub mention: Mentioned,
}

impl WholeRow for UserMentionRow {
    const KIND: Kind = Kind::UserMention;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.stream)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Number(self.mention.index.into())
    }
}
