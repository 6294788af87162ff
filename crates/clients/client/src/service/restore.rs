//! Recovers from a restore of the server's data. Delivery stops in every conversation, and
//! continues after the last message that the old and the new history share.

use wire::{ConversationId, Restore};

use super::Service;
use super::ended::Endings;
use crate::events::Event;

impl Service {
    /// Discards the state that refers to the old history, if `hello` reports a new restore.
    pub(super) fn enter_era(&mut self, restore: Option<Restore>) {
        if !restore.is_some_and(|restore| self.events.enter(restore.era)) {
            return;
        }
        self.orders.clear();
        self.changes.clear();
        self.memberships.clear();
        self.endings = Endings::default();
        self.pending_syncs.clear();
        self.inputs.receipts.clear();
        (self.ticket, self.events_full) = (None, false);
        self.emit(Event::Restored);
    }

    /// Handles the lookup of the `seq` after which delivery starts. There is none if the user is
    /// not in the conversation.
    pub(super) fn on_start(&mut self, conversation: ConversationId, start: Option<u64>) {
        let is_stale = self.events.position().is_stale(conversation);
        let Some(seq) = start else {
            self.events.position().remove(conversation);
            if is_stale {
                self.emit(Event::Left { conversation, by: String::new() });
            }
            return;
        };
        if is_stale {
            self.events.rewind(conversation, seq);
            self.emit(Event::Outdated { conversation });
        }
        self.inputs.follows.add(conversation, seq);
    }
}
