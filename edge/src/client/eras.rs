//! Tracks the restore eras known to a session's client.

use std::collections::BTreeSet;

use wire::{ConversationId, Era};

#[derive(Debug, Default)]
pub(crate) struct Eras {
    /// The era in the session's `hello`, once that is queued.
    pub(crate) greeted: Option<Era>,
    /// The era of the resumed session, and its start in Unix milliseconds.
    pub(crate) resumed: Option<(Era, u64)>,
    /// The user's conversations in which a position from that session has been checked.
    pub(crate) checked: BTreeSet<ConversationId>,
}
