use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use wire::{ConversationId, Position, UserId};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// The number of users who reacted to a message with one emoji.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReactionRow {
    pub conversation: ConversationId,
    pub seq: u64,
    pub emoji: SmolStr,
    /// 0 once all of these reactions have been removed.
    pub count: u32,
    /// See [`Reacted::generation`](wire::change::Reacted::generation).
    pub generation: u32,
    /// See [`HeadRow::at`](super::HeadRow::at) and [`is_from_before`](super::is_from_before).
    pub at: Position,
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
    /// The row counts only while this is the generation of the [`ReactionRow`].
    pub generation: u32,
    /// See [`HeadRow::at`](super::HeadRow::at) and [`is_from_before`](super::is_from_before).
    pub at: Position,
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

/// A copy of a [`ReactorRow`] that is ordered by message, for listing the users who reacted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ReactorIndexRow(pub ReactorRow);

impl WholeRow for ReactorIndexRow {
    const KIND: Kind = Kind::ReactorIndex;

    fn partition(&self) -> Partition {
        WholeRow::partition(&self.0)
    }

    fn key(&self) -> ClusteringKey {
        let ReactorRow { seq, emoji, generation, user, .. } = &self.0;
        let mut key = Self::prefix(*seq, emoji, *generation);
        key.extend_from_slice(user.as_str().as_bytes());
        ClusteringKey::Encoded(key.into())
    }
}

impl ReactorIndexRow {
    /// Returns the key prefix of all rows for one reaction to a message. The user id follows it.
    #[must_use]
    pub fn prefix(seq: u64, emoji: &str, generation: u32) -> Vec<u8> {
        // A reaction contains no control characters, so the zero byte terminates it.
        [&seq.to_be_bytes()[..], emoji.as_bytes(), &[0], &generation.to_be_bytes()].concat()
    }
}
