//! Looks up a `client_msg_id` in the store when the conversation's in-memory deduplication window
//! cannot determine whether a send is a retry. The request waits in its queue until there is a
//! result that is still valid.
//!
//! A request for a conversation that is being loaded starts its lookup immediately, so that both
//! reads take one round trip together. Such a conversation has no unprojected changes in this
//! shard. If it arrives from another shard meanwhile, the result is
//! [discarded](super::cache::ConversationCache::reset), unless it is an
//! [early read](super::early_reads) for that move.

use std::sync::Arc;

use conversation::dedupe::DedupeEntry;
use conversation::projection::Overlay;
use conversation::shard::Starts;
use store::{Store, StoreError};
use wire::{ClientMsgId, ConversationId, UserId};

use super::cache::CacheSlot;
use super::entry::Entry;
use super::load::{Fetch, Fetched};
use super::queued::{Lookup, QueuedRequest};
use crate::input::{Input, OwnerRequest};
use consumer::retry::retry_forever;

/// Maximum number of concurrent lookups started ahead of time. Further lookups start when their
/// request reaches the head of its queue.
const LOOKUPS_MAX: usize = 1_024;

impl QueuedRequest {
    pub(super) fn new(input: Input) -> Self {
        Self { input, lookup: Lookup::NotStarted }
    }

    /// Returns the request with its lookup state reset.
    pub(super) fn reset_lookup(self) -> Self {
        Self::new(self.input)
    }
}

/// The result of a deduplication lookup.
pub(super) struct LookupResult {
    pub(super) id: ConversationId,
    ticket: u64,
    projected_at_start: u64,
    seen: Result<Option<DedupeEntry>, StoreError>,
}

/// The deduplication lookups of one term.
pub(super) struct DedupeLookups {
    store: Arc<dyn Store>,
    in_flight: usize,
}

impl DedupeLookups {
    pub(super) fn new(store: Arc<dyn Store>) -> Self {
        Self { store, in_flight: 0 }
    }

    /// Starts a lookup for the request with this ticket, if the request needs one and the result
    /// would be valid.
    pub(super) fn request(
        &mut self,
        id: ConversationId,
        slot: &mut CacheSlot,
        ticket: u64,
    ) -> Option<Fetch> {
        let entry = slot.entry.as_ref();
        let projected_at_start = entry.map_or(0, Entry::projected);
        // The head of a queue is exempt from the limit, because nothing else would start its
        // lookup.
        let is_due = ticket == slot.queue.head_ticket() || self.in_flight < LOOKUPS_MAX;
        let queued = slot.queue.get_mut(ticket)?;
        if entry.is_some_and(|entry| !entry.covers_since(projected_at_start))
            || !is_due
            || !matches!(queued.lookup, Lookup::NotStarted)
        {
            return None;
        }
        let request = &queued.input.request;
        let (sender, client_msg_id) = if let Some(entry) = entry {
            lookup_key(entry, request)?
        } else if let OwnerRequest::Command { actor, command, .. } = request {
            (&actor.user, command.client_msg_id()?)
        } else {
            return None;
        };
        let sender = sender.clone();
        let client_msg_id = client_msg_id.clone();
        queued.lookup = Lookup::InProgress;
        self.in_flight += 1;
        metrics::counter!("hearth_dedupe_lookups_total").increment(1);
        let store = self.store.clone();
        let early = slot.early.as_ref().map(|early| early.reads.clone());
        Some(Box::pin(async move {
            let read = || store.dedupe(id, &sender, &client_msg_id);
            let correct =
                |overlay: &Overlay, seen| overlay.dedupe(id, &sender, &client_msg_id, seen);
            let seen = if let Some(early) = early
                && let Some(seen) = early.run(id, read(), correct).await
            {
                Ok(seen)
            } else {
                retry_forever(read).await
            };
            Fetched::LookupResult(LookupResult { id, ticket, projected_at_start, seen })
        }))
    }

    /// Handles the result of a lookup.
    pub(super) fn on_result(&mut self, slot: Option<&mut CacheSlot>, found: LookupResult) {
        self.in_flight -= 1;
        let Some(slot) = slot else { return };
        let lookup = match found.seen {
            Ok(seen) => Lookup::Done { seen, projected_at_start: found.projected_at_start },
            Err(error) => {
                tracing::error!(%error, conversation = %found.id, "failed to read a deduplication row");
                Lookup::Failed
            }
        };
        if let Some(queued) = slot.queue.get_mut(found.ticket) {
            queued.lookup = lookup;
        }
    }
}

/// Returns the stored deduplication entry for a request, or `None` if there is none or no lookup is
/// needed. A row from a frame that a later term invalidated is ignored (R4).
///
/// # Errors
/// Returns the lookup state if the request must wait, because its result is missing or stale.
pub(super) fn resolve(
    entry: &Entry,
    request: &OwnerRequest,
    lookup: Lookup,
    starts: &Starts,
) -> Result<Option<DedupeEntry>, Lookup> {
    if lookup_key(entry, request).is_none() {
        return Ok(None);
    }
    match lookup {
        Lookup::Done { seen, projected_at_start } if entry.covers_since(projected_at_start) => {
            Ok(seen.filter(|seen| entry.conversation.is_entry_valid(seen, starts)))
        }
        Lookup::Done { .. } | Lookup::NotStarted => Err(Lookup::NotStarted),
        pending @ (Lookup::InProgress | Lookup::Failed | Lookup::ColdUnavailable) => Err(pending),
    }
}

/// Returns the sender and `client_msg_id` of the request if only the store can determine whether it
/// is a duplicate.
pub(super) fn lookup_key<'a>(
    entry: &Entry,
    request: &'a OwnerRequest,
) -> Option<(&'a UserId, &'a ClientMsgId)> {
    match request {
        OwnerRequest::Command { actor, command, .. } => {
            let client_msg_id = command.client_msg_id()?;
            let needs_lookup = entry.conversation.needs_dedupe_lookup(actor, command);
            needs_lookup.then_some((&actor.user, client_msg_id))
        }
        OwnerRequest::Recover { stranded, .. } => {
            let needs_lookup = entry.conversation.needs_dedupe_lookup_to_recover(stranded);
            stranded.event.request().filter(|_| needs_lookup)
        }
        OwnerRequest::Attach
        | OwnerRequest::Detach
        | OwnerRequest::Query { .. }
        | OwnerRequest::Watch { .. }
        | OwnerRequest::Unwatch { .. }
        | OwnerRequest::Signal { .. } => None,
    }
}
