//! Replaces the ciphertext in events and history pages with the stored plaintext.

use std::time::Duration;

use tokio::task::JoinHandle;
use wire::ConversationId;
use wire::client::event::MessagePayload;
use wire::client::http::HistoryResponse;
use wire::client::mls::MlsEvent;
use wire::client::{Event as Frame, MessageContent};

use super::background::Job;
use super::content::Undecryptable;
use super::keys::Descriptor;
use super::messages::{Messages, Stored};
use super::{Device, DeviceError, jitter};
use crate::Event;

/// Time that a new member leaves for the device that added it to send a Welcome.
const WELCOME_GRACE: Duration = Duration::from_secs(2);
/// Every online device could commit a proposal. Each waits for a random part of this, so that
/// usually only one does.
const COMMIT_DELAY_MAX: Duration = Duration::from_secs(1);

impl Device {
    /// Schedules the background work that an event calls for. Returns whether the event must go
    /// through [`Self::decrypt_event`].
    pub(crate) fn observe(&self, event: &Event) -> bool {
        let jobs = &self.0.jobs;
        let settle = |id: ConversationId| {
            if id.is_encrypted() {
                jobs.schedule(Job::Settle(id), WELCOME_GRACE);
            }
        };
        match event {
            Event::Message { conversation, .. }
            | Event::Edited { conversation, .. }
            | Event::Deleted { conversation, .. }
            | Event::Updated { conversation, .. }
            | Event::Handshake { conversation, .. } => return conversation.is_encrypted(),
            Event::Connected(_) => {
                jobs.schedule(Job::KeyPackages, Duration::ZERO);
                jobs.schedule(Job::Inbox, WELCOME_GRACE);
            }
            Event::Joined(joined) => settle(joined.conversation_id),
            Event::Discovered { conversation, .. }
            | Event::Expired { conversation, .. }
            | Event::Outdated { conversation } => settle(*conversation),
            _ => {}
        }
        false
    }

    /// Applies an event to the device's state. Returns the event for the application, if any. While
    /// the changes before it cannot be fetched, this waits, so that no message is skipped.
    pub(crate) fn decrypt_event(&self, event: Event) -> JoinHandle<Option<Event>> {
        self.0.runtime.spawn(Box::pin(self.clone().handle_event(event)))
    }

    async fn handle_event(self, event: Event) -> Option<Event> {
        match event {
            Event::Message { conversation, mut message } => {
                let stored = self.advance(conversation, Frame::Message((*message).clone())).await;
                let stored = stored.and_then(|messages| read(messages, message.seq));
                fill_message(&mut message, stored);
                Some(Event::Message { conversation, message })
            }
            Event::Edited { conversation, mut edit } => {
                let stored = self.advance(conversation, Frame::Edited((*edit).clone())).await;
                let stored = stored.and_then(|messages| read(messages, edit.seq));
                edit.body_kind = fill(&mut edit.content, &edit.sender, edit.ts_ms, stored).err();
                Some(Event::Edited { conversation, edit })
            }
            Event::Deleted { conversation, deletion } => {
                _ = self.advance(conversation, Frame::Deleted(deletion.clone())).await;
                Some(Event::Deleted { conversation, deletion })
            }
            Event::Updated { conversation, update } => {
                // It may have been merged from several changes, so it cannot be applied directly.
                _ = self
                    .persist(|| async {
                        self.lock(conversation).await?.reach(update.ver, update.epoch).await
                    })
                    .await;
                Some(Event::Updated { conversation, update })
            }
            Event::Handshake { conversation, handshake } => {
                if matches!(*handshake, MlsEvent::Proposal(_) | MlsEvent::Reset(_)) {
                    self.0.jobs.schedule(Job::Settle(conversation), jitter(COMMIT_DELAY_MAX));
                }
                _ = self.advance(conversation, Frame::Mls(*handshake)).await;
                None
            }
            event => Some(event),
        }
    }

    async fn advance(&self, id: ConversationId, change: Frame) -> Result<Messages, Undecryptable> {
        let advance = || async { self.lock(id).await?.advance(&change).await };
        match self.persist(advance).await {
            Some(Ok(())) => Ok(Messages::new(&self.0.keys.dir_of(id))),
            Some(Err(error)) => {
                tracing::debug!(conversation = %id, %error, "cannot apply a change");
                Err(Undecryptable::KeysUnavailable)
            }
            None => Err(Undecryptable::KeysUnavailable),
        }
    }

    pub(super) async fn decrypt_page(
        &self,
        id: ConversationId,
        page: &mut HistoryResponse,
    ) -> Result<(), DeviceError> {
        if page.messages.is_empty() {
            return Ok(());
        }
        let mut locked = self.lock(id).await?;
        let epoch = page.messages.iter().map(|message| message.epoch).max().unwrap_or_default();
        Box::pin(locked.reach(page.ver, epoch)).await?;
        for message in &mut page.messages {
            let stored = locked.messages.get(message.seq)?.cloned();
            fill_message(message, stored.ok_or(Undecryptable::NotForDevice));
        }
        Ok(())
    }
}

fn read(mut messages: Messages, seq: u64) -> Result<Stored, Undecryptable> {
    let stored = messages.get(seq).map_err(|_| Undecryptable::KeysUnavailable)?;
    stored.cloned().ok_or(Undecryptable::NotForDevice)
}

fn fill_message(message: &mut MessagePayload, stored: Result<Stored, Undecryptable>) {
    if message.deleted {
        message.content = MessageContent { thread: message.content.thread, ..Default::default() };
        return;
    }
    let edited_ms = message.edited_ts_ms.unwrap_or_default();
    match fill(&mut message.content, &message.sender, edited_ms, stored) {
        Ok(device) => {
            (message.device_id, message.body_kind) = (device.or(message.device_id.take()), None)
        }
        Err(kind) => message.body_kind = Some(kind),
    }
}

/// Replaces every field that the server could have forged. Returns the sending device, or the
/// `body_kind` that explains why there is no text.
fn fill(
    target: &mut MessageContent,
    sender: &str,
    edited_ms: u64,
    stored: Result<Stored, Undecryptable>,
) -> Result<Option<String>, String> {
    let is_encrypted = target.ciphertext.is_some();
    let (reply_to, thread) = (target.reply_to, target.thread);
    *target = MessageContent { reply_to, thread, ..MessageContent::default() };
    let checked = match stored {
        _ if !is_encrypted => Err(Undecryptable::NotAuthentic),
        Ok(stored) if stored.sender != sender => Err(Undecryptable::NotAuthentic),
        Ok(stored) if stored.edited_ms < edited_ms => Err(Undecryptable::Damaged),
        Ok(stored) => stored.content().map(|content| (content, stored.device_id)),
        Err(reason) => Err(reason),
    };
    let (content, device) = checked.map_err(|reason| reason.kind().to_owned())?;
    (target.body, target.mentions, target.meta) = (content.body, content.mentions, content.meta);
    target.attachments = content.attachments.iter().map(Descriptor::to_attachment).collect();
    Ok(device)
}
