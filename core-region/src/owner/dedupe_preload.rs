//! Reads all `client_msg_id`s of a sender once, in the background, after that sender's first
//! [lookup](super::dedupe_lookup). Their later sends then need no store read.
//!
//! No request waits for a preload. Its result must never be applied to a conversation that was
//! reloaded after the read started, because that conversation may contain sends that the read
//! missed.

use std::sync::Arc;

use conversation::dedupe::Preload;
use store::{Store, StoreError};
use wire::{ClientMsgId, ConversationId, UserId};

use super::entry::Entry;

/// Maximum number of concurrent preloads per shard. At the limit, the preload is retried on the
/// sender's next send. The limit is low because all senders return together after a takeover, when
/// the store may have just lost a datacenter.
const PRELOADS_MAX: usize = 4;

/// The result of a preload.
pub(super) struct Preloaded {
    pub(super) id: ConversationId,
    /// The result applies only to the conversation whose queue issued this ticket.
    pub(super) ticket: u64,
    request: Preload,
    sent: Result<Option<Vec<ClientMsgId>>, StoreError>,
}

/// The preloads of one term.
pub(super) struct DedupePreloads {
    store: Arc<dyn Store>,
    in_flight: Vec<(ConversationId, UserId)>,
}

impl DedupePreloads {
    pub(super) fn new(store: Arc<dyn Store>) -> Self {
        Self { store, in_flight: Vec::new() }
    }

    /// Starts a preload for a sender whose request needs a lookup, if one is due. `ticket`
    /// identifies that request.
    pub(super) fn request(
        &mut self,
        entry: &Entry,
        sender: &UserId,
        ticket: u64,
    ) -> Option<impl Future<Output = Preloaded> + Send + use<>> {
        let id = entry.conversation.id();
        let is_covered = entry.covers_since(entry.projected());
        let request = entry.conversation.wants_preload(sender).filter(|_| is_covered)?;
        let key = (id, sender.clone());
        if self.in_flight.len() == PRELOADS_MAX || self.in_flight.contains(&key) {
            return None;
        }
        self.in_flight.push(key);
        let store = self.store.clone();
        Some(async move {
            let sent = store.client_msg_ids(id, &request.sender, request.limit).await;
            Preloaded { id, ticket, request, sent }
        })
    }

    /// Handles the result of a preload. Rows from invalidated frames are harmless: each only costs
    /// one extra lookup.
    pub(super) fn on_result(&mut self, entry: Option<&mut Entry>, found: Preloaded) {
        let Preloaded { id, request, sent, .. } = found;
        self.in_flight
            .retain(|(conversation, sender)| (conversation, sender) != (&id, &request.sender));
        let Some(entry) = entry else { return };
        match sent {
            Ok(sent) => entry.conversation.preload(request, sent.as_deref()),
            Err(error) => {
                tracing::debug!(%error, conversation = %id, "deduplication preload failed, retrying on the next send");
            }
        }
    }
}
