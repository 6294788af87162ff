//! Events whose delivery was abandoned. The list stores their positions, never their content.

use serde::{Deserialize, Serialize};
use service::{ServiceContext, Table};
use wire::command::Refusal;
use wire::{ConversationId, TenantId};

use super::subscriptions::Subscription;
use crate::names;

/// Maximum number of entries per subscription. The oldest entry is removed first.
const ENTRIES_MAX: usize = 200;

/// A range of undeliverable events in one conversation, with the result of the last attempt.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(super) struct DeadLetter {
    /// Absent for `user.erased` and `user.offline_digest`. Both versions are then 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) conversation_id: Option<ConversationId>,
    /// The erasure, if the event was `user.erased`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) erasure_id: Option<String>,
    /// The `webhook-id`, if the event belongs to no conversation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) event_id: Option<String>,
    /// The `ver` of the first event.
    pub(super) from_ver: u64,
    /// The `ver` of the last event.
    pub(super) to_ver: u64,
    /// When delivery was abandoned, in Unix milliseconds.
    pub(super) failed_ms: u64,
    /// The receiver's HTTP status, or null if there was no response.
    pub(super) status: Option<u16>,
    /// The cause of the failure: `status`, `unreachable` or `address_forbidden`.
    pub(super) error: String,
}

/// The dead letters of one subscription, oldest first.
pub(super) struct DeadLetters<'a> {
    table: Table,
    key: &'a str,
}

impl<'a> DeadLetters<'a> {
    pub(super) fn new(
        context: &ServiceContext,
        tenant: &TenantId,
        subscription: &'a Subscription,
    ) -> Self {
        let name = format!("hooks/dead/{}", names::hash(subscription.owner.as_str()));
        Self { table: context.table(tenant, &name), key: &subscription.id }
    }

    pub(super) async fn list(&self) -> Result<Vec<DeadLetter>, Refusal> {
        Ok(self.table.get(self.key).await?.unwrap_or_default())
    }

    /// Adds an entry, replacing any entry that starts at the same event.
    pub(super) async fn add(&self, letter: &DeadLetter) -> Result<(), Refusal> {
        let start = |letter: &DeadLetter| {
            (letter.conversation_id, letter.event_id.clone(), letter.from_ver)
        };
        let add = |stored: Option<Vec<DeadLetter>>| {
            let mut letters = stored.unwrap_or_default();
            letters.retain(|other| start(other) != start(letter));
            letters.push(letter.clone());
            letters.drain(..letters.len().saturating_sub(ENTRIES_MAX));
            Ok(Some(letters))
        };
        self.table.update(self.key, add).await.map(drop)
    }

    pub(super) async fn clear(&self) -> Result<(), Refusal> {
        self.table.delete(self.key).await
    }
}
