use serde::{Deserialize, Serialize};
use wire::change::{Blocked, Configured, Listed, ProfileChanged, StreamPosition};
use wire::person::{ConversationSettings, Profile, UserSettings};
use wire::{ConversationId, Position, UserId};

use super::row::{ClusteringKey, Kind, Partition, WholeRow};

/// A user's profile and privacy settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProfileRow {
    /// The user stream.
    pub stream: ConversationId,
    pub profile: Profile,
    pub settings: UserSettings,
    pub since: StreamPosition,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
}

/// A user who is or was blocked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockRow {
    /// The blocking user's stream, or the direct conversation between the two users.
    pub conversation: ConversationId,
    pub user: UserId,
    pub active: bool,
    pub since: StreamPosition,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
}

/// A user's settings for a conversation. They have a separate row so that they survive leaving and
/// rejoining.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfiguredRow {
    /// The user stream.
    pub stream: ConversationId,
    pub conversation: ConversationId,
    pub settings: ConversationSettings,
    pub since: StreamPosition,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
}

/// A user in a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedRow {
    pub directory: ConversationId,
    pub listed: Listed,
    /// See [`HeadRow::at`](super::HeadRow::at).
    pub at: Position,
}

impl ProfileRow {
    pub(super) fn new(stream: ConversationId, changed: &ProfileChanged, at: Position) -> Self {
        let ProfileChanged { profile, settings, since, .. } = changed.clone();
        Self { stream, profile, settings, since, at }
    }
}

impl BlockRow {
    pub(super) fn new(conversation: ConversationId, blocked: &Blocked, at: Position) -> Self {
        let Blocked { user, active, since, .. } = blocked.clone();
        Self { conversation, user, active, since, at }
    }
}

impl ConfiguredRow {
    pub(super) fn new(stream: ConversationId, configured: &Configured, at: Position) -> Self {
        let Configured { conversation, settings, since, .. } = *configured;
        Self { stream, conversation, settings, since, at }
    }
}

impl ListedRow {
    pub(super) fn new(directory: ConversationId, listed: &Listed, at: Position) -> Self {
        Self { directory, listed: listed.clone(), at }
    }
}

impl WholeRow for ProfileRow {
    const KIND: Kind = Kind::Profile;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.stream)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Only
    }
}

impl WholeRow for BlockRow {
    const KIND: Kind = Kind::Block;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.conversation)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::User(self.user.clone())
    }
}

impl WholeRow for ListedRow {
    const KIND: Kind = Kind::Listed;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.directory)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::User(self.listed.user.clone())
    }
}

impl WholeRow for ConfiguredRow {
    const KIND: Kind = Kind::Configured;

    fn partition(&self) -> Partition {
        Partition::Conversation(self.stream)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Conversation(self.conversation)
    }
}
