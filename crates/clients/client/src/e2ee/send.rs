//! Encrypts and sends messages and edits.

use async_trait::async_trait;
use tokio::sync::oneshot;
use wire::client::http::{EditMessage, HistoryResponse};
use wire::client::mls::Base64;
use wire::client::{AttachmentPayload, MessageContent, Meta};
use wire::{ClientMsgId, ConversationId, ErrorCode};

use super::commits::Scope;
use super::content::{Content, Plaintext, sha256};
use super::messages::Messages;
use super::state::{Locked, Sent};
use super::{Device, DeviceError};
use crate::http::{Encryption, HttpError};
use crate::{Ack, SendError};

/// Number of ciphertexts kept for retries with the same `client_msg_id`. A retry of an older
/// message fails with `client_msg_id_reused`, which also shows that it was sent.
const SENT_MAX: usize = 32;
/// The same limit while the oldest has not appeared in the log, which a lagging replica may serve.
const UNSEEN_MAX: usize = 256;
/// Number of times that a message is encrypted again because the epoch has changed.
const ATTEMPTS_MAX: u32 = 20;

impl Device {
    /// Sends a message after the conversation's earlier ones, and calls `finish` with the outcome.
    pub(crate) fn enqueue(
        &self,
        conversation: ConversationId,
        client_msg_id: ClientMsgId,
        content: MessageContent,
        finish: impl FnOnce(Result<Ack, SendError>) + Send + 'static,
    ) {
        let (turn, turn_over) = oneshot::channel();
        let mut last_sends = self.0.last_sends.lock();
        last_sends.retain(|_, over| over.try_recv() == Err(oneshot::error::TryRecvError::Empty));
        let (previous, device) = (last_sends.insert(conversation, turn_over), self.clone());
        // The task ends when the client stops, and the outbox bounds the number of tasks.
        self.0.runtime.spawn(async move {
            let _turn = turn;
            if let Some(previous) = previous {
                _ = previous.await;
            }
            let sent = device.persist(|| device.send(conversation, &client_msg_id, &content)).await;
            finish(match sent {
                Some(sent) => sent.map_err(refusal),
                None => Err(SendError::Closed("closed".into())),
            });
        });
    }

    async fn send(
        &self,
        conversation: ConversationId,
        client_msg_id: &ClientMsgId,
        message: &MessageContent,
    ) -> Result<Ack, DeviceError> {
        let mut attachments = Vec::new();
        for attachment in &message.attachments {
            let mut uploads = self.0.keys.device_file()?.uploads.into_iter();
            let upload = uploads.find(|upload| upload.media_id == attachment.media_id);
            let unknown = DeviceError::Invalid("the attachment was not encrypted by this device");
            attachments.push(upload.ok_or(unknown)?);
        }
        let content = Content {
            body: message.body.clone(),
            client_msg_id: client_msg_id.to_string(),
            mentions: message.mentions.clone(),
            meta: message.meta.clone(),
            attachments,
            ..Content::default()
        };
        let (reply_to, thread) = (message.reply_to, message.thread);
        let clear = MessageContent { reply_to, thread, ..MessageContent::default() };
        self.post(conversation, &content, clear).await
    }

    /// Sends `content` encrypted, with the unencrypted fields of `clear`.
    pub(super) async fn post(
        &self,
        conversation: ConversationId,
        content: &Content,
        mut clear: MessageContent,
    ) -> Result<Ack, DeviceError> {
        let (http, device, id) = (&self.0.http, self.0.keys.device(), &content.client_msg_id);
        let media = content.attachments.iter().map(|file| &file.media_id);
        clear.attachments = media.map(AttachmentPayload::new).collect();
        for attempt in 0..ATTEMPTS_MAX {
            // After repeated rejections, the log alone does not explain them.
            let scope = if attempt < 2 { Scope::Send } else { Scope::Members };
            let mut locked = self.joined(conversation, scope).await?;
            let ciphertext = locked.encrypt(content).await?;
            let sent = match content.edit_of {
                Some(seq) => http.edit_ciphertext(conversation, seq, id, device, ciphertext).await,
                None => {
                    http.send_ciphertext(conversation, id, device, ciphertext, clear.clone()).await
                }
            };
            let Err(HttpError::Refused { code, .. }) = &sent else { return Ok(sent?) };
            if !matches!(
                code,
                ErrorCode::MlsStaleEpoch | ErrorCode::MlsClientMismatch | ErrorCode::MlsLost
            ) {
                return Ok(sent?);
            }
            locked.state.sent.retain(|sent| sent.client_msg_id != *id);
            locked.save().await?;
        }
        Err(DeviceError::Contended)
    }

    async fn edit_message(
        &self,
        conversation: ConversationId,
        seq: u64,
        edit: &EditMessage,
    ) -> Result<Ack, DeviceError> {
        let refused = |(code, detail)| HttpError::Refused { code, detail };
        edit.clone().into_edit().map_err(refused)?;
        let mut locked = self.lock(conversation).await?;
        Box::pin(locked.pull(0)).await?;
        let original =
            locked.messages.get(seq)?.and_then(|it| it.content().ok()).unwrap_or_default();
        drop(locked);
        let content = Content {
            body: edit.body.clone(),
            client_msg_id: edit.client_msg_id.clone(),
            edit_of: Some(seq),
            mentions: edit.mentions.clone().unwrap_or(original.mentions),
            meta: edit.meta.clone().or(original.meta).filter(|meta| *meta != Meta::null()),
            attachments: original.attachments,
            archive: false,
        };
        self.post(conversation, &content, MessageContent::default()).await
    }
}

impl Locked<'_> {
    /// Returns the ciphertext of an earlier attempt, or encrypts the content and saves the state.
    async fn encrypt(&mut self, content: &Content) -> Result<Base64, DeviceError> {
        let plaintext = Plaintext::new(content);
        let (digest, client_msg_id) = (sha256(&plaintext.content.0), content.client_msg_id.clone());
        let mut earlier = self.state.sent.iter();
        if let Some(sent) = earlier.find(|sent| sent.digest == digest) {
            return Ok(sent.ciphertext.clone());
        }
        if content.archive && !self.has_only_own_leaves() {
            return Err(DeviceError::Invalid("another user has a device in the archive group"));
        }
        let group = self.group.as_mut().ok_or(DeviceError::NotJoined)?;
        let encrypted = Base64(group.encrypt(&plaintext.to_bytes(), plaintext.tag())?.into());
        let (ciphertext, plaintext) = (encrypted.clone(), Some(plaintext));
        self.state.sent.push_back(Sent { client_msg_id, digest, ciphertext, plaintext });
        while let Some(oldest) = self.state.sent.front()
            && self.state.sent.len()
                > if oldest.plaintext.is_some() { UNSEEN_MAX } else { SENT_MAX }
        {
            self.state.sent.pop_front();
        }
        self.save().await?;
        Ok(encrypted)
    }
}

fn refusal(error: DeviceError) -> SendError {
    match error {
        DeviceError::Http(HttpError::Refused { code, detail }) => {
            SendError::Refused { code, message: detail }
        }
        error => SendError::Refused { code: error.code(), message: error.to_string() },
    }
}

#[async_trait]
impl Encryption for Device {
    async fn on_members_changed(&self, conversation: ConversationId) {
        let settled = async { self.lock(conversation).await?.settle(Scope::Members).await };
        if let Err(error) = Box::pin(settled).await {
            tracing::debug!(%conversation, %error, "leaving the commit to the next sender");
        }
    }

    async fn decrypt(
        &self,
        conversation: ConversationId,
        page: &mut HistoryResponse,
    ) -> Result<(), HttpError> {
        Ok(self.decrypt_page(conversation, page).await?)
    }

    async fn edit(
        &self,
        conversation: ConversationId,
        seq: u64,
        edit: &EditMessage,
    ) -> Result<Ack, HttpError> {
        Ok(Box::pin(self.edit_message(conversation, seq, edit)).await?)
    }

    fn franking(&self, conversation: ConversationId, seq: u64) -> Option<serde_json::Value> {
        let mut messages = Messages::new(&self.0.keys.dir_of(conversation));
        let plaintext = messages.get(seq).ok()??.plaintext.as_ref().ok()?;
        Some(serde_json::json!({"plaintext": plaintext.content, "key": plaintext.franking_key}))
    }
}
