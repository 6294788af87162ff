//! Reads the target of an edit, deletion, reaction or reply from the projections before the request
//! is decided. The request waits in its queue until the message is loaded.
//!
//! The read must include everything that is not in the conversation's memory. The message itself is
//! therefore projected first ([`Entry::has_projected`]), and changes to it stay in memory until
//! they are projected.

use std::collections::HashSet;
use std::sync::Arc;

use conversation::sequencer::{LoadedMessage, RequiredMessage};
use store::Store;
use wire::ConversationId;

use super::cache::CacheSlot;
use super::entry::Entry;
use super::load::{Fetch, Fetched, FoundMessage};
use crate::input::OwnerRequest;
use consumer::Projected;
use consumer::retry::retry_forever;

/// The message lookups of one term.
pub(super) struct MessageLookups {
    store: Arc<dyn Store>,
    projected: Projected,
    in_flight: HashSet<(ConversationId, RequiredMessage)>,
}

impl MessageLookups {
    pub(super) fn new(store: Arc<dyn Store>, projected: Projected) -> Self {
        Self { store, projected, in_flight: HashSet::new() }
    }

    /// Starts reading the message that the request with this ticket needs, if any. If the message
    /// is not projected yet, this wakes the projector instead, and is called again afterward.
    pub(super) fn request(
        &mut self,
        id: ConversationId,
        slot: &mut CacheSlot,
        ticket: u64,
    ) -> Option<Fetch> {
        let entry = slot.entry.as_ref()?;
        let needed = required_message(entry, &slot.queue.get_mut(ticket)?.input.request)?;
        if !entry.has_projected(needed.seq) {
            if let Some(last_slot) = entry.last_slot {
                self.projected.request(last_slot.next());
            }
            return None;
        }
        if !self.in_flight.insert((id, needed.clone())) {
            return None;
        }
        let generation = entry.conversation.messages_generation();
        let store = self.store.clone();
        Some(Box::pin(async move {
            let loaded = retry_forever(|| store.message(id, &needed)).await;
            let loaded = loaded.unwrap_or_else(|error| {
                // Treat the message as missing, so that requests that depend on it are rejected.
                tracing::error!(%error, conversation = %id, seq = needed.seq, "failed to read a message from the store");
                LoadedMessage::default()
            });
            Fetched::Message(Box::new(FoundMessage { id, needed, generation, loaded }))
        }))
    }

    /// Handles the result of a lookup.
    pub(super) fn on_result(&mut self, slot: Option<&mut CacheSlot>, found: FoundMessage) {
        let FoundMessage { id, needed, generation, mut loaded } = found;
        if forgets_reactions() {
            loaded.user_reactions.clear();
        }
        if let Some(entry) = slot.and_then(|slot| slot.entry.as_mut()) {
            entry.conversation.load_message(generation, &needed, loaded);
        }
        self.in_flight.remove(&(id, needed));
    }
}

/// Returns the message that must be loaded before the request can be decided, if any.
pub(super) fn required_message(entry: &Entry, request: &OwnerRequest) -> Option<RequiredMessage> {
    match request {
        OwnerRequest::Command { actor, command, .. } => {
            entry.conversation.needs_message(actor, command)
        }
        OwnerRequest::Recover { stranded, first_seq, .. } => {
            entry.conversation.needs_message_to_recover(stranded, *first_seq)
        }
        OwnerRequest::Attach
        | OwnerRequest::Detach
        | OwnerRequest::Query { .. }
        | OwnerRequest::Watch { .. }
        | OwnerRequest::Unwatch { .. }
        | OwnerRequest::Signal { .. } => None,
    }
}

/// Fail point for the simulator's mutation tests. It has no effect in other builds.
fn forgets_reactions() -> bool {
    fail::fail_point!("reaction-counted-twice", |_| true);
    false
}
