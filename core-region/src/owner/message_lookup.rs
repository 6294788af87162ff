//! Messages that are to be edited, deleted, reacted or replied to, read from the projections before
//! the request is decided. A request in need of one waits in its queue.
//!
//! What is read must hold everything that the conversation's memory does not: the message itself is
//! projected first ([`Entry::has_projected`]), and changes of it stay in memory until they are.

use std::collections::HashSet;
use std::sync::Arc;

use conversation::sequencer::{LoadedMessage, Needed};
use store::Store;
use wire::ConversationId;

use super::cache::CacheSlot;
use super::entry::Entry;
use super::load::{Fetch, Fetched, FoundMessage};
use crate::input::Ask;
use consumer::Projected;
use consumer::retry::retry_forever;

/// The lookups of one term.
pub(super) struct MessageLookups {
    store: Arc<dyn Store>,
    projected: Projected,
    under_way: HashSet<(ConversationId, Needed)>,
}

impl MessageLookups {
    pub(super) fn new(store: Arc<dyn Store>, projected: Projected) -> Self {
        Self { store, projected, under_way: HashSet::new() }
    }

    /// Asks the store for the message that the request with this ticket needs, if it does. While
    /// that message is not projected, the projector is hurried: then this is called again.
    pub(super) fn ask(
        &mut self,
        id: ConversationId,
        slot: &mut CacheSlot,
        ticket: u64,
    ) -> Option<Fetch> {
        let entry = slot.entry.as_ref()?;
        let needed = needed(entry, &slot.queue.get_mut(ticket)?.input.ask)?;
        if !entry.has_projected(needed.seq) {
            if let Some(touched) = entry.touched {
                self.projected.want(touched.next());
            }
            return None;
        }
        if !self.under_way.insert((id, needed.clone())) {
            return None;
        }
        let generation = entry.conversation.messages_generation();
        let store = self.store.clone();
        Some(Box::pin(async move {
            let loaded = retry_forever(|| store.message(id, &needed)).await;
            let loaded = loaded.unwrap_or_else(|error| {
                // As if it were not there: whatever depends on it is refused.
                tracing::error!(%error, conversation = %id, seq = needed.seq, "a message cannot be read");
                LoadedMessage::default()
            });
            Fetched::Message(Box::new(FoundMessage { id, needed, generation, loaded }))
        }))
    }

    /// The store has answered.
    pub(super) fn on_answer(&mut self, slot: Option<&mut CacheSlot>, found: FoundMessage) {
        let FoundMessage { id, needed, generation, mut loaded } = found;
        if forgets_reactions() {
            loaded.of_user.clear();
        }
        if let Some(entry) = slot.and_then(|slot| slot.entry.as_mut()) {
            entry.conversation.load_message(generation, &needed, loaded);
        }
        self.under_way.remove(&(id, needed));
    }
}

/// The message that has to be at hand before this request is decided, if it is not.
pub(super) fn needed(entry: &Entry, ask: &Ask) -> Option<Needed> {
    match ask {
        Ask::Command { actor, command, .. } => entry.conversation.needs_message(actor, command),
        Ask::Recover { stranded, first_seq, .. } => {
            entry.conversation.needs_message_to_recover(stranded, *first_seq)
        }
        Ask::Attach
        | Ask::Detach
        | Ask::Query { .. }
        | Ask::Watch { .. }
        | Ask::Unwatch { .. }
        | Ask::Signal { .. } => None,
    }
}

/// Only in the simulator's test of its own checker: elsewhere a fail point is nothing.
fn forgets_reactions() -> bool {
    fail::fail_point!("reaction-counted-twice", |_| true);
    false
}
