//! The device's part in the HTTP requests of the application.

use async_trait::async_trait;
use e2ee::{Franking, Outgoing};
use wire::client::http::{EditMessage, HistoryResponse, ReceiptsResponse};
use wire::{ConversationId, ErrorCode};

use super::receipts::readable_seq;
use super::{Device, DeviceError, convert};
use crate::Ack;
use crate::http::{Encryption, HttpError};

impl Device {
    /// Remembers the last successful binding, so that listing the inbox does not wait for the lock
    /// of a conversation whose home is unavailable.
    async fn bind(&self, id: ConversationId, peer: &str) -> Result<(), DeviceError> {
        let storage = &self.keys().storage;
        let key = format!("peers/{id}");
        let _lock = storage.lock(&key).await?;
        match storage.read(&key)? {
            Some(bound) if bound == peer => return Ok(()),
            Some(_) => storage.write(vec![(key.clone(), None)]).await?,
            None => {}
        }
        self.call(self.0.core.bind_direct(&id.to_string(), peer)).await?;
        Ok(storage.write(vec![(key, Some(peer.to_owned()))]).await?)
    }
}

#[async_trait]
impl Encryption for Device {
    fn user(&self) -> &str {
        self.keys().user().as_str()
    }

    async fn bind_direct(&self, id: ConversationId, peer: &str) -> Result<(), HttpError> {
        Ok(self.bind(id, peer).await?)
    }

    async fn on_removed(&self, id: ConversationId, users: &[String]) -> Result<(), HttpError> {
        Ok(self.call(self.0.core.on_removed(&id.to_string(), users)).await?)
    }

    async fn on_device_deleted(&self, device: &str) -> Result<(), HttpError> {
        Ok(self.call(self.0.core.on_device_deleted(device)).await?)
    }

    async fn on_members_changed(&self, id: ConversationId) {
        if let Err(error) = self.prepare(id).await {
            tracing::debug!(conversation = %id, %error, "leaving the commit to the next sender");
        }
    }

    async fn decrypt(
        &self,
        id: ConversationId,
        page: &mut HistoryResponse,
    ) -> Result<(), HttpError> {
        Ok(self.decrypt_page(id, page).await?)
    }

    async fn edit(
        &self,
        id: ConversationId,
        seq: u64,
        edit: &EditMessage,
    ) -> Result<Ack, HttpError> {
        edit.clone().into_edit().map_err(|(code, detail)| HttpError::Refused { code, detail })?;
        let message = Outgoing {
            client_msg_id: edit.client_msg_id.clone(),
            edit_of: Some(seq),
            body: edit.body.clone().unwrap_or_default(),
            mentions: edit.mentions.clone(),
            meta: edit.meta.as_ref().map(convert),
            ..Outgoing::default()
        };
        let ack = self.call(self.0.core.post(&id.to_string(), message)).await?;
        serde_json::from_str(&ack)
            .map_err(|_| HttpError::Garbled { url: "an edge".to_owned(), status: 200 })
    }

    async fn check_receipt(&self, id: ConversationId, seq: u64) -> Result<(), HttpError> {
        if self.call(self.0.core.may_acknowledge(&id.to_string(), seq)).await? {
            return Ok(());
        }
        let detail = "this device is not approved, or has not received that message".to_owned();
        Err(HttpError::Refused { code: ErrorCode::Forbidden, detail })
    }

    async fn whole_receipts(&self, id: ConversationId) -> Result<ReceiptsResponse, HttpError> {
        let (mut receipts, unreadable) = self.receipts(id).await?;
        for member in &mut receipts.members {
            let limit = readable_seq(&unreadable, &member.user_id);
            let devices = member.devices.iter_mut().map(|device| &mut device.delivered_seq);
            for seq in devices.chain(&mut member.read_seq).chain([&mut member.delivered_seq]) {
                *seq = limit.min(*seq);
            }
        }
        Ok(receipts)
    }

    async fn franking(&self, id: ConversationId, seq: u64) -> Result<Option<Franking>, HttpError> {
        Ok(self.call(self.0.core.franking(&id.to_string(), seq)).await?)
    }
}
