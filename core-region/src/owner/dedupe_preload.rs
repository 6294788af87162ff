//! Reads all `client_msg_id`s of a sender once, in the background, after their first
//! [lookup](super::dedupe_lookup). From then on their sends wait for no read of the store.
//!
//! No request waits for a preload. It must never be taken by a conversation that was loaded anew
//! since: that one may have sends which the read has not seen.

use std::sync::Arc;

use conversation::dedupe::Preload;
use store::{Store, StoreError};
use wire::{ClientMsgId, ConversationId, UserId};

use super::entry::Entry;

/// Preloads of a shard at once. Full: the sender's next send tries again. A takeover makes all
/// senders come together, and the store may have lost a datacenter then.
const PRELOADS_MAX: usize = 4;

/// An answer of the store.
pub(super) struct Preloaded {
    pub(super) id: ConversationId,
    /// Only the conversation whose queue has issued it may take the answer.
    pub(super) ticket: u64,
    asked: Preload,
    sent: Result<Option<Vec<ClientMsgId>>, StoreError>,
}

/// The preloads of one term.
pub(super) struct DedupePreloads {
    store: Arc<dyn Store>,
    under_way: Vec<(ConversationId, UserId)>,
}

impl DedupePreloads {
    pub(super) fn new(store: Arc<dyn Store>) -> Self {
        Self { store, under_way: Vec::new() }
    }

    /// Begins the preload for a sender whose request is in doubt, if one is due. `ticket`: of that
    /// request.
    pub(super) fn ask(
        &mut self,
        entry: &Entry,
        sender: &UserId,
        ticket: u64,
    ) -> Option<impl Future<Output = Preloaded> + Send + use<>> {
        let id = entry.conversation.id();
        let is_covered = entry.covers_since(entry.projected());
        let asked = entry.conversation.wants_preload(sender).filter(|_| is_covered)?;
        let key = (id, sender.clone());
        if self.under_way.len() == PRELOADS_MAX || self.under_way.contains(&key) {
            return None;
        }
        self.under_way.push(key);
        let store = self.store.clone();
        Some(async move {
            let sent = store.client_msg_ids(id, &asked.sender, asked.limit).await;
            Preloaded { id, ticket, asked, sent }
        })
    }

    /// The store has answered. Rows of voided frames do no harm: each costs one lookup.
    pub(super) fn on_answer(&mut self, entry: Option<&mut Entry>, found: Preloaded) {
        let Preloaded { id, asked, sent, .. } = found;
        self.under_way.retain(|(of, sender)| (of, sender) != (&id, &asked.sender));
        let Some(entry) = entry else { return };
        match sent {
            Ok(sent) => entry.conversation.preload(asked, sent.as_deref()),
            Err(error) => {
                tracing::debug!(%error, conversation = %id, "a preload failed, the next send retries");
            }
        }
    }
}
