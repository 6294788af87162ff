//! Keeps a salvage from publishing text that was edited or deleted before its region was lost (R7).
//!
//! As in a catch-up by `ver`, a message and its edits are all replayed with the final content.

use std::collections::HashMap;

use wire::ConversationId;
use wire::change::{Change, Event, Message, Recorded};

/// Maximum total size of the revisions that are collected. Later ones are replayed unchanged.
const BYTES_MAX: usize = 64 * 1024 * 1024;

/// The last stranded edit or deletion of each message, for one fork.
#[derive(Debug, Default)]
pub struct FinalRevisions {
    /// The revision's `ver` and its result, by the message's seq on the lost side.
    by_message: HashMap<(ConversationId, u64), (u64, Message)>,
    bytes: usize,
}

impl FinalRevisions {
    /// Takes the next stranded change into account.
    pub fn observe(&mut self, stranded: &Recorded) {
        if let Event::Revised(revised) = &stranded.event
            && self.bytes < BYTES_MAX
        {
            self.bytes += size_of::<Message>() + stranded.bytes().len();
            let key = (stranded.conversation, revised.message.seq);
            self.by_message.insert(key, (stranded.ver, revised.message.clone()));
        }
    }

    /// Replaces the content of a stranded message or edit with the final one. Returns `None` for an
    /// edit of a message that was then deleted.
    #[must_use]
    pub fn apply_to(&self, mut stranded: Change) -> Option<Change> {
        let (conversation, ver) = (stranded.conversation, stranded.ver);
        let later = |seq: u64| {
            let (last_ver, last) = self.by_message.get(&(conversation, seq))?;
            (*last_ver > ver).then_some(last)
        };
        if let Event::Message(message) = &mut stranded.event
            && let Some(last) = later(message.seq)
        {
            message.clone_from(last);
        } else if let Event::Revised(edit) = &mut stranded.event
            && let Some(last) = later(edit.message.seq)
        {
            if last.is_deleted() {
                return None;
            }
            edit.message.draft.clone_from(&last.draft);
        }
        Some(stranded)
    }
}
