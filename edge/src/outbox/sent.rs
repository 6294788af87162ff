//! Remembers the changes that a session received live before it sent `resume`, so that the response
//! to a late `resume` does not repeat them. A `sync` always gets everything that it asks for.

use std::collections::BTreeMap;

use wire::{ConversationId, Epoch};

/// Identifies a change within its conversation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChangeId {
    pub(crate) ver: u64,
    pub(crate) epoch: Epoch,
}

/// Holds at most one entry for each conversation of the user, until the first `sync` or ping.
#[derive(Debug, Default)]
pub(super) enum SentEarly {
    #[default]
    Off,
    /// The client may still send `resume`.
    Recording(BTreeMap<ConversationId, Range>),
    /// The client has sent `resume` and already has these changes.
    Skipping(BTreeMap<ConversationId, Range>),
}

/// Consecutive changes of a conversation.
#[derive(Debug)]
pub(super) struct Range {
    first_ver: u64,
    last: ChangeId,
}

impl SentEarly {
    pub(super) fn record(&mut self, conversation: ConversationId, change: ChangeId) {
        let Self::Recording(sent) = self else { return };
        let range =
            sent.entry(conversation).or_insert(Range { first_ver: change.ver, last: change });
        // After a fork, the versions start again from an earlier one.
        *range = Range { first_ver: range.first_ver.min(change.ver), last: change };
    }

    /// Starts skipping the recorded changes, except in conversations that have `unsent` events.
    pub(super) fn on_resume(&mut self, unsent: impl Iterator<Item = ConversationId>) {
        let Self::Recording(mut sent) = std::mem::take(self) else { return };
        for conversation in unsent {
            sent.remove(&conversation);
        }
        *self = Self::Skipping(sent);
    }

    pub(super) fn skips(&self, conversation: &ConversationId, change: ChangeId) -> bool {
        let Self::Skipping(sent) = self else { return false };
        sent.get(conversation).is_some_and(|Range { first_ver, last }| {
            (*first_ver..=last.ver).contains(&change.ver) && change.epoch <= last.epoch
        })
    }
}
