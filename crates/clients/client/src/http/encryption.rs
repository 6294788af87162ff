//! The points at which requests for an encrypted conversation involve the device's keys.

use std::sync::Arc;

use async_trait::async_trait;
use wire::client::event::GroupPayload;
use wire::client::http::{EditMessage, HistoryResponse};
use wire::{ConversationId, ErrorCode};

use super::{Http, HttpError};
use crate::Ack;

/// The reason that a client without keys rejects text before the server can see it.
pub(crate) const NO_KEYS: &str = "the conversation is encrypted, and this client has no keys";

/// Implemented by the device.
#[async_trait]
pub(crate) trait Encryption: Send + Sync {
    /// Updates the MLS group. If that fails, the next sender does it.
    async fn on_members_changed(&self, conversation: ConversationId);

    /// Replaces the ciphertext in a page.
    async fn decrypt(
        &self,
        conversation: ConversationId,
        page: &mut HistoryResponse,
    ) -> Result<(), HttpError>;

    /// Encrypts and sends an edit.
    async fn edit(
        &self,
        conversation: ConversationId,
        seq: u64,
        edit: &EditMessage,
    ) -> Result<Ack, HttpError>;

    /// Returns the `franking` field for the report of a decrypted message.
    fn franking(&self, conversation: ConversationId, seq: u64) -> Option<serde_json::Value>;
}

impl Http {
    pub(crate) fn with_encryption(self, encryption: Option<Arc<dyn Encryption>>) -> Self {
        Self { encryption, ..self }
    }

    pub(super) async fn page(
        &self,
        conversation: ConversationId,
        path: &str,
    ) -> Result<HistoryResponse, HttpError> {
        let mut page = self.get(path).await?;
        if let Some(encryption) = self.encryption_of(conversation) {
            encryption.decrypt(conversation, &mut page).await?;
        }
        Ok(page)
    }

    /// Follows a change of members. `is_requested` is whether the caller asked for encryption.
    pub(super) async fn with_members(
        &self,
        group: GroupPayload,
        is_requested: bool,
    ) -> Result<GroupPayload, HttpError> {
        let id = group.conversation_id;
        if is_requested && !id.is_encrypted() {
            let detail = "the server returned a conversation that is not encrypted".to_owned();
            return Err(HttpError::Refused { code: ErrorCode::Unsupported, detail });
        }
        if let Some(encryption) = self.encryption_of(id) {
            encryption.on_members_changed(id).await;
        }
        Ok(group)
    }

    pub(super) fn encryption_of(&self, conversation: ConversationId) -> Option<&dyn Encryption> {
        self.encryption.as_deref().filter(|_| conversation.is_encrypted())
    }
}
