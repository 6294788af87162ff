//! Keeps a salvage from publishing text that was edited or deleted before its region was lost (R7).
//!
//! As in a catch-up by `ver`, a message and its edits are all replayed with the final content. Only
//! its position is kept in memory, so the size of the edits does not matter.

use std::collections::HashMap;

use wire::change::{Change, Event, Message};
use wire::{ConversationId, Position};

use super::scrub::request_removal;
use crate::log::LogFrame;

/// A message, identified by its seq on the lost side.
type Key = (ConversationId, u64);

/// The `ver` and the frame of the last stranded edit or deletion of each message, for one fork.
#[derive(Debug, Default)]
pub struct FinalRevisions(HashMap<Key, (u64, Position)>);

impl FinalRevisions {
    /// Takes the next stranded frame into account.
    pub fn observe(&mut self, frame: &LogFrame) {
        for change in &frame.changes {
            if let Event::Revised(revised) = &change.event {
                self.0.insert((change.conversation, revised.message.seq), (change.ver, frame.at()));
            }
        }
    }

    /// Returns the frame with the final content of a message or edit, unless that is its own.
    #[must_use]
    pub fn frame_after(&self, stranded: &Change) -> Option<Position> {
        let (ver, at) = self.0.get(&content(stranded)?.0)?;
        (*ver > stranded.ver).then_some(*at)
    }

    /// Replaces the content of a stranded message or edit with the final one from
    /// [that frame](Self::frame_after). An edit of a message that was deleted is discarded.
    #[must_use]
    pub fn apply(frame: &LogFrame, mut stranded: Change) -> Option<Change> {
        let (key, _) = content(&stranded)?;
        let (_, last) =
            frame.changes.iter().filter_map(|it| content(it)).rfind(|it| it.0 == key)?;
        if let Event::Message(message) = &mut stranded.event {
            message.clone_from(last);
        } else if last.is_deleted() {
            stranded.event = request_removal(&stranded)?;
        } else if let Event::Revised(edit) = &mut stranded.event {
            edit.message.draft.clone_from(&last.draft);
        }
        Some(stranded)
    }
}

fn content(change: &Change) -> Option<(Key, &Message)> {
    let revised = if let Event::Revised(it) = &change.event { Some(&it.message) } else { None };
    let message = change.event.message().or(revised)?;
    Some(((change.conversation, message.seq), message))
}
