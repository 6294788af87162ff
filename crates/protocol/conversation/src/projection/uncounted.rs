//! Rows about messages that do not count as unread or as replies.

use serde::{Deserialize, Serialize};
use wire::change::Message;
use wire::{ConversationId, Position, UserId};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};
use super::{ReadCursorRow, RowBuilder, stamp_of_receipt};

impl RowBuilder {
    /// Moves the sender's read cursor. A reply in a thread or a recovered message leaves it,
    /// because its sender may not have seen the rest of the conversation.
    pub(super) fn sent(&mut self, conversation: ConversationId, message: &Message, at: Position) {
        let (user, seq) = (message.sender.clone(), message.seq);
        // It arrives as deleted, for everyone or for those from whom it is withheld.
        if message.is_deleted() || message.withheld_from.is_some() {
            self.put(&LastDeletedRow { conversation, seq }, stamp_of_receipt(seq));
        }
        if user.is_hook() {
            let user = LastReplyRow::any_hook();
            self.put(&LastReplyRow { conversation, user, seq }, stamp_of_receipt(seq));
        }
        if message.draft.thread.is_some() || message.recovered {
            self.put(&LastReplyRow { conversation, user, seq }, stamp_of_receipt(seq));
        } else {
            let epoch = at.epoch;
            self.put(&ReadCursorRow { conversation, user, read_seq: seq, epoch }, at);
        }
    }

    pub(super) fn deleted(
        &mut self,
        conversation: ConversationId,
        message: &Message,
        at: Position,
    ) {
        let seq = message.seq;
        self.put(&LastDeletedRow { conversation, seq }, stamp_of_receipt(seq));
        if let Some(root) = message.draft.thread {
            self.put(&DeletedReplyRow { conversation, root, seq, at }, at);
        }
    }
}

/// The highest seq that has been deleted. Its stamp is that seq, as for a receipt. A user who has
/// read this far has no deleted messages among the unread ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastDeletedRow {
    pub conversation: ConversationId,
    pub seq: u64,
}

impl WholeRow for LastDeletedRow {
    const KIND: Kind = Kind::LastDeleted;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Only
    }
}

/// The seq of a user's latest thread reply or recovered message. Its stamp is that seq, as for a
/// receipt. A user who has read this far has no messages of their own among the unread ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastReplyRow {
    pub conversation: ConversationId,
    pub user: UserId,
    pub seq: u64,
}

impl LastReplyRow {
    /// Returns the user whose row has the last post of any webhook. The id of a webhook cannot be
    /// derived from that of its creator, whom a reader may have blocked.
    #[must_use]
    pub fn any_hook() -> UserId {
        UserId::new(UserId::HOOK_PREFIX).expect("the prefix is a valid user id")
    }
}

impl WholeRow for LastReplyRow {
    const KIND: Kind = Kind::LastReply;

    fn partition(&self) -> Partition {
        Partition::of_member(self.conversation, &self.user)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::of_member(self.conversation, &self.user)
    }
}

/// A deleted reply. Readers subtract these from [`ThreadRow::replies`](super::ThreadRow::replies).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedReplyRow {
    pub conversation: ConversationId,
    pub root: u64,
    pub seq: u64,
    /// See [`HeadRow::at`](super::HeadRow::at) and [`is_from_before`](super::is_from_before).
    pub at: Position,
}

impl WholeRow for DeletedReplyRow {
    const KIND: Kind = Kind::DeletedReply;

    fn partition(&self) -> Partition {
        Partition::bucket(self.conversation, self.root)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Pair(self.root, self.seq)
    }
}
