//! Remembers the first changes of the newest conversations.
//!
//! An edge learns of a new conversation from a user's stream, and then watches it from its start.
//! Replaying that from the projections would take a quorum write and a quorum read.

use std::collections::VecDeque;

use bytes::Bytes;
use wire::ConversationId;
use wire::change::{Event, Recorded};
use wire::command::{Delivery, View};

/// The last `ver` that is remembered.
const VER_MAX: u64 = 8;
/// Beyond this number, the oldest change is forgotten.
const CHANGES_MAX: usize = 128;
/// Larger changes are not remembered.
const CHANGE_BYTES_MAX: usize = 4 * 1024;

/// Encoded deliveries with their conversation and `ver`, oldest first.
#[derive(Default)]
pub(super) struct Openings(VecDeque<(ConversationId, u64, Bytes)>);

impl Openings {
    pub(super) fn record(&mut self, change: &Recorded, view: &Option<Box<View>>) {
        // Any other change leaves a gap, because it may replace the text of an earlier one.
        let is_kept = change.ver <= VER_MAX
            && change.conversation.kind.is_chat()
            && matches!(change.event, Event::Created(_) | Event::Message(_))
            && change.bytes().len() <= CHANGE_BYTES_MAX;
        if !is_kept {
            return;
        }
        if self.0.len() == CHANGES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((change.conversation, change.ver, Delivery::encode(change, view, None)));
    }

    /// Returns the deliveries after `after_ver` up to the conversation's head, if all are known.
    pub(super) fn get(
        &self,
        id: ConversationId,
        after_ver: u64,
        head_ver: u64,
    ) -> Option<Vec<Bytes>> {
        let count = head_ver.checked_sub(after_ver).filter(|_| head_ver <= VER_MAX)?;
        let later = self.0.iter().filter(|(of, ver, _)| *of == id && *ver > after_ver);
        let found: Vec<_> = later.map(|(.., encoded)| encoded.clone()).collect();
        (found.len() as u64 == count).then_some(found)
    }
}
