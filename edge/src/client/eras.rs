//! Tracks the restore eras known to a session's client.

use std::collections::BTreeSet;

use wire::{ConversationId, Era};

#[derive(Debug, Default)]
pub(crate) struct Eras {
    /// The era in the session's `hello`, once that is queued.
    pub(crate) greeted: Option<Era>,
    /// The era of the resumed session, and its start in Unix milliseconds.
    pub(crate) resumed: Option<(Era, u64)>,
    /// The era that the client has last named in a `sync`.
    pub(crate) stated: Option<Era>,
    /// The user's conversations in which a position from before this session has been checked.
    pub(crate) checked: BTreeSet<ConversationId>,
}
