//! Reads the target of an edit, deletion, reaction or reply from the projections before the request
//! is decided. The request waits in its queue until the message is loaded.
//!
//! The read must include everything that is not in the conversation's memory. The message itself is
//! therefore projected first ([`Entry::has_projected`]), and changes to it stay in memory until
//! they are projected.

use std::collections::HashSet;
use std::sync::Arc;

use conversation::moving::stamp;
use conversation::sequencer::{LoadedMessage, RequiredMessage};
use conversation::shard::Starts;
use store::{Store, StoreError};
use wire::signal::Signal;
use wire::{ConversationId, Position};

use super::cache::CacheSlot;
use super::entry::Entry;
use super::load::{Fetch, Fetched, FoundMessage};
use crate::input::OwnerRequest;
use consumer::Projected;
use consumer::retry::retry_forever;

/// Number of changes per read when reactions and replies are recounted.
const CHANGES_PER_READ: usize = 256;

/// The message lookups of one term.
pub(super) struct MessageLookups {
    store: Arc<dyn Store>,
    projected: Projected,
    starts: Arc<Starts>,
    in_flight: HashSet<(ConversationId, RequiredMessage)>,
}

impl MessageLookups {
    pub(super) fn new(store: Arc<dyn Store>, projected: Projected, starts: Starts) -> Self {
        Self { store, projected, starts: Arc::new(starts), in_flight: HashSet::new() }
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
        let (store, starts) = (self.store.clone(), self.starts.clone());
        let (location, head_ver) = (entry.conversation.location().clone(), entry.committed_ver);
        Some(Box::pin(async move {
            let is_abandoned = |stamp| location.is_abandoned(stamp, &starts);
            let loaded = read(&store, id, head_ver, &needed, is_abandoned).await;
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

/// Reads a message. If a row from the lost side of a fork has overwritten its reactions or replies,
/// they are recounted from the changes up to `head_ver`. Salvage would otherwise apply a stranded
/// change on top of its own effect.
pub(super) async fn read(
    store: &Arc<dyn Store>,
    id: ConversationId,
    head_ver: u64,
    needed: &RequiredMessage,
    is_abandoned: impl Fn(Position) -> bool,
) -> Result<LoadedMessage, StoreError> {
    let loaded = retry_forever(|| store.message(id, needed)).await?;
    // An expired message keeps only its thread, and its reply count is not shown.
    if loaded.change.is_none() || !loaded.stamps.iter().copied().any(&is_abandoned) {
        return Ok(loaded);
    }
    let mut after = loaded.change.as_ref().map_or(head_ver, |sent| sent.ver);
    let mut recounted = LoadedMessage { change: loaded.change, ..LoadedMessage::default() };
    while after < head_ver {
        let page = retry_forever(|| store.placed_changes(id, after, CHANGES_PER_READ)).await?;
        for (at, change) in &page {
            if !is_abandoned(stamp(change, *at)) {
                recounted.replay(needed.seq, needed.user.as_ref(), change);
            }
        }
        after += CHANGES_PER_READ as u64;
    }
    Ok(recounted)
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
        OwnerRequest::Signal { actor, signal: Signal::Receipt { seq, .. }, .. } => {
            entry.conversation.needs_message_for_receipt(actor, entry.committed_seq.min(*seq))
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
