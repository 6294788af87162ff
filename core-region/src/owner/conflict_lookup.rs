//! Reads a conversation's changes since a fork before its stranded changes are recovered, so that
//! they cannot overwrite newer ones ([`Conflicts`]).
//!
//! The read starts when the stranded change is first in its conversation's queue and all earlier
//! changes are projected. The conversation's other requests wait until it is complete.

use std::collections::HashSet;
use std::sync::Arc;

use conversation::sequencer::Conflicts;
use store::Store;
use wire::ConversationId;

use super::cache::CacheSlot;
use super::entry::Entry;
use super::load::{Fetch, Fetched, FoundConflicts};
use super::queued::Lookup;
use crate::input::OwnerRequest;
use crate::mutants;
use consumer::Projected;
use consumer::retry::retry_forever;

/// Number of changes per read.
const CHANGES_PER_READ: u64 = 256;

/// The conflict lookups of one term.
pub(super) struct ConflictLookups {
    store: Arc<dyn Store>,
    projected: Projected,
    /// Bounded by the number of requests that the salvage has outstanding.
    in_flight: HashSet<ConversationId>,
}

impl ConflictLookups {
    pub(super) fn new(store: Arc<dyn Store>, projected: Projected) -> Self {
        Self { store, projected, in_flight: HashSet::new() }
    }

    /// Starts the read that the request with this ticket needs, if any. If changes are not
    /// projected yet, this wakes the projector instead, and is called again afterward.
    pub(super) fn request(
        &mut self,
        id: ConversationId,
        slot: &mut CacheSlot,
        ticket: u64,
    ) -> Option<Fetch> {
        let is_first = ticket == slot.queue.head_ticket();
        let entry = slot.entry.as_ref().filter(|_| is_first)?;
        let batch = required_batch(entry, &slot.queue.get_mut(ticket)?.input.request)?;
        if !entry.is_fully_projected() {
            self.projected.request(entry.last_slot?.next());
            return None;
        }
        if !self.in_flight.insert(id) {
            return None;
        }
        let (store, head_ver) = (self.store.clone(), entry.conversation.head_ver());
        let batch = batch.clone();
        Some(Box::pin(async move {
            let conflicts = read(&store, id, head_ver, batch).await;
            Fetched::Conflicts(Box::new(FoundConflicts { id, ticket, head_ver, conflicts }))
        }))
    }

    /// Handles the result of a lookup. If it failed, the request is rejected, and the salvage
    /// submits it again later.
    pub(super) fn on_result(&mut self, slot: Option<&mut CacheSlot>, found: FoundConflicts) {
        let FoundConflicts { id, ticket, head_ver, conflicts } = found;
        self.in_flight.remove(&id);
        let Some(CacheSlot { entry: Some(entry), queue, .. }) = slot else { return };
        let Some(queued) = queue.get_mut(ticket) else { return };
        match conflicts {
            // The conversation was replaced during the read, which then starts again.
            Some(_) if entry.conversation.head_ver() != head_ver => {}
            Some(conflicts) => entry.conversation.load_conflicts(conflicts),
            None => queued.lookup = Lookup::Failed,
        }
    }
}

/// Returns the batch whose conflicts must be loaded before the request can be decided, if any.
pub(super) fn required_batch<'a>(
    entry: &Entry,
    request: &'a OwnerRequest,
) -> Option<&'a Conflicts> {
    let OwnerRequest::Recover { batch, .. } = request else { return None };
    let batch: &Conflicts = batch;
    entry.conversation.needs_conflicts(batch).then_some(batch)
}

/// Observes the changes from `head_ver` back to the fork. Returns `None` if any is unreadable.
async fn read(
    store: &Arc<dyn Store>,
    id: ConversationId,
    head_ver: u64,
    mut conflicts: Conflicts,
) -> Option<Conflicts> {
    let mut end = head_ver;
    while end > 0 && !mutants::is_active("salvage-overwrites") {
        let after = end.saturating_sub(CHANGES_PER_READ);
        let limit = (end - after) as usize;
        let page = retry_forever(|| cold_history::outline(store, id, after, limit)).await;
        let Some(page) = page.ok().filter(|page| page.len() == limit) else {
            tracing::error!(conversation = %id, after, "failed to read the changes since a fork");
            return None;
        };
        page.iter().for_each(|(_, change)| conflicts.observe(change));
        if page.first().is_some_and(|(_, change)| conflicts.is_before_fork(change)) {
            break;
        }
        end = after;
    }
    Some(conflicts)
}
