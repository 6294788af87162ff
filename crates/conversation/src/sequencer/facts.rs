//! What a conversation is right now, for those who hold it.

use std::collections::BTreeMap;
use std::sync::Arc;

use wire::limits::SIGNAL_MEMBERS;
use wire::{ConversationId, ConversationKind, Epoch, UserId};

use super::{Conversation, Facts, Member};
use crate::directory::PeopleIndex;
use crate::inbox::Inbox;
use crate::people::Person;

impl Conversation {
    #[must_use]
    pub fn id(&self) -> ConversationId {
        self.id
    }

    /// What it was created as; none when nothing is there.
    #[must_use]
    pub fn facts(&self) -> Option<&Facts> {
        self.facts.as_ref()
    }

    #[must_use]
    pub fn members(&self) -> &BTreeMap<UserId, Member> {
        &self.members
    }

    /// Whether members hear of each other's typing and reading.
    #[must_use]
    pub fn shares_signals(&self) -> bool {
        self.id.kind != ConversationKind::Channel
            && self.members.len() <= SIGNAL_MEMBERS
            && !self.has_block()
    }

    /// Number of its last message; 0 before the first.
    #[must_use]
    pub fn head_seq(&self) -> u64 {
        self.head_seq
    }

    /// Number of its last change; 0 when nothing is there.
    #[must_use]
    pub fn head_ver(&self) -> u64 {
        self.head_ver
    }

    /// Epoch of its last change.
    #[must_use]
    pub fn last_epoch(&self) -> Epoch {
        self.last_epoch
    }

    /// When its last change was ordered, milliseconds since 1970.
    #[must_use]
    pub fn last_ts_ms(&self) -> u64 {
        self.last_ts_ms
    }

    /// For a user stream: the user's conversations.
    #[must_use]
    pub fn inbox(&self) -> &Arc<Inbox> {
        &self.inbox
    }

    /// Who is found by which name.
    #[must_use]
    pub fn directory(&self) -> &PeopleIndex {
        &self.directory
    }

    /// For a user stream: its user. In a direct conversation: who is kept apart.
    #[must_use]
    pub fn person(&self) -> &Person {
        &self.person
    }
}
