//! Read-only accessors for a conversation's current state.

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

    /// Returns the creation attributes, or `None` if the conversation does not exist.
    #[must_use]
    pub fn facts(&self) -> Option<&Facts> {
        self.facts.as_ref()
    }

    #[must_use]
    pub fn members(&self) -> &BTreeMap<UserId, Member> {
        &self.members
    }

    /// Returns whether members receive each other's typing indicators and receipts.
    #[must_use]
    pub fn shares_signals(&self) -> bool {
        self.id.kind != ConversationKind::Channel
            && self.members.len() <= SIGNAL_MEMBERS
            && !self.has_block()
    }

    /// Returns the seq of the last message, or 0 if there is none.
    #[must_use]
    pub fn head_seq(&self) -> u64 {
        self.head_seq
    }

    /// Returns the `ver` of the last change, or 0 if there is none.
    #[must_use]
    pub fn head_ver(&self) -> u64 {
        self.head_ver
    }

    /// Returns the epoch of the last change.
    #[must_use]
    pub fn last_epoch(&self) -> Epoch {
        self.last_epoch
    }

    /// Returns the timestamp of the last change, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn last_ts_ms(&self) -> u64 {
        self.last_ts_ms
    }

    /// Returns the user's conversations, for a user stream.
    #[must_use]
    pub fn inbox(&self) -> &Arc<Inbox> {
        &self.inbox
    }

    /// Returns the user index, for a directory conversation.
    #[must_use]
    pub fn directory(&self) -> &PeopleIndex {
        &self.directory
    }

    /// Returns the user's profile, settings and blocks for a user stream, or the blocks for a
    /// direct conversation.
    #[must_use]
    pub fn person(&self) -> &Person {
        &self.person
    }
}
