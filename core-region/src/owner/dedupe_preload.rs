//! Reads a conversation's recent changes from this region's replicas while a request waits for its
//! [lookup](super::dedupe_lookup). If that finishes first, a new message goes ahead without a round
//! trip to another region. Later sends need no store read.
//!
//! No request depends on a preload, and it pauses while none is waiting. The rules are in
//! [`conversation::dedupe`].

use std::sync::Arc;

use conversation::dedupe::{Preload, PreloadedPage};
use store::{Store, StoreError};
use tokio::sync::Semaphore;
use wire::{ConversationId, Durability, ShardId, UserId};

use super::entry::Entry;
use crate::mutants;

/// Maximum number of concurrent reads per shard. At the limit, requests rely on their lookups.
const PRELOADS_MAX: usize = 8;
/// The same limit for all shards of a core. A page of the largest messages takes about 8 MiB.
pub(crate) const CORE_PRELOADS_MAX: usize = 32;

/// The result of reading one page.
pub(super) struct Preloaded {
    pub(super) id: ConversationId,
    /// The result applies only to the conversation whose queue issued this ticket.
    pub(super) ticket: u64,
    request: Preload,
    page: Option<PreloadedPage>,
}

/// The preloads of one term.
pub(super) struct DedupePreloads {
    store: Arc<dyn Store>,
    shard: ShardId,
    in_flight: Vec<ConversationId>,
    permits: Arc<Semaphore>,
}

impl DedupePreloads {
    pub(super) fn new(store: Arc<dyn Store>, shard: ShardId, permits: Arc<Semaphore>) -> Self {
        Self { store, shard, in_flight: Vec::new(), permits }
    }

    /// Starts to read the next page for a request that needs a lookup, if one is due. `ticket`
    /// identifies that request.
    pub(super) fn request(
        &mut self,
        entry: &Entry,
        sender: &UserId,
        ticket: u64,
    ) -> Option<impl Future<Output = Preloaded> + Send + use<>> {
        let id = entry.conversation.id();
        let request = entry.conversation.wants_preload(sender, entry.projected_ver())?;
        if self.in_flight.len() == PRELOADS_MAX
            || self.in_flight.contains(&id)
            || !entry.conversation.location().serves(self.shard)
        {
            return None;
        }
        let permit = self.permits.clone().try_acquire_owned().ok()?;
        self.in_flight.push(id);
        let store = self.store.clone();
        Some(async move {
            let local = read(&*store.local(), id, request).await;
            // Repeating a failed read would add to an overload.
            let may_repeat = local.is_ok() && id.shard.durability == Durability::MultiRegion;
            let mut page = local.ok().flatten();
            if mutants::is_active("preload-ignores-gaps") {
                page.get_or_insert_default();
            }
            if page.is_none() && may_repeat {
                page = read(&*store, id, request).await.ok().flatten();
            }
            drop(permit);
            Preloaded { id, ticket, request, page }
        })
    }

    pub(super) fn on_result(&mut self, entry: Option<&mut Entry>, found: Preloaded, now_ms: u64) {
        self.in_flight.retain(|id| *id != found.id);
        if let Some(entry) = entry {
            entry.conversation.preload(found.request, found.page, now_ms);
        }
    }
}

/// Returns `None` if the store lacks a row.
async fn read(
    store: &dyn Store,
    id: ConversationId,
    request: Preload,
) -> Result<Option<PreloadedPage>, StoreError> {
    let entries = store.change_entries(id, request.after_ver, request.count).await?;
    let messages = store.messages_at(id, &Preload::seqs(&entries)).await?;
    Ok(request.page(&entries, &messages))
}
