//! Replaces the ciphertext in events and history pages with what the core has authenticated.

use std::time::Duration;

use e2ee::{Change, Job, Opened, Undecryptable};
use tokio::time::sleep;
use wire::client::MessageContent;
use wire::client::event::MessagePayload;
use wire::client::http::HistoryResponse;
use wire::{ConversationId, UserId};

use super::files::describe;
use super::jobs::Task;
use super::receipts::qualify;
use super::{Device, DeviceError, RETRY_DELAY, convert};
use crate::Event;

/// Time that a new member leaves for the device that added it to send a Welcome.
const WELCOME_GRACE: Duration = Duration::from_secs(2);

impl Device {
    /// Passes the held events of a conversation on to the application, until none is left. While
    /// the changes before them cannot be fetched, this waits, so that no message is skipped.
    pub(super) async fn decrypt_events(self, id: ConversationId) {
        let queue = &self.0.host.events;
        while let Some((ticket, mut events)) = queue.peek_held(id) {
            let result = self.decrypt(id, &mut events).await;
            if let Err(error) = &result {
                tracing::debug!(conversation = %id, %error, "cannot apply changes");
                if error.is_transient() && queue.may_keep_holding() {
                    sleep(RETRY_DELAY).await;
                    continue;
                }
                events.retain(|event| !matches!(event, Event::Receipt { .. }));
                events.iter_mut().for_each(|it| fill(it, Undecryptable::KeysUnavailable.into()));
            }
            events.retain(|event| !matches!(event, Event::Handshake { .. }));
            queue.release(ticket, events);
        }
    }

    async fn decrypt(
        &self,
        id: ConversationId,
        events: &mut Vec<Event>,
    ) -> Result<(), DeviceError> {
        if events.iter().any(follows_gap) {
            self.0.caught_up.lock().remove(&id);
            self.0.host.jobs.schedule(Task::Core(Job::Settle(id.to_string())), WELCOME_GRACE);
        }
        let (changes, logged): (Vec<_>, Vec<_>) =
            events.iter_mut().filter_map(|event| Some((change_of(event)?, event))).unzip();
        if !changes.is_empty() {
            let results = self.call(self.0.core.receive(&id.to_string(), &changes)).await?;
            for (event, opened) in logged.into_iter().zip(results) {
                fill(event, opened.unwrap_or_else(|| Undecryptable::NotAuthentic.into()));
            }
        }
        if events.iter().any(|event| matches!(event, Event::Receipt { .. })) {
            match self.unreadable_in_session(id).await {
                Ok(all) => *events = events.drain(..).flat_map(|it| qualify(it, &all)).collect(),
                Err(_) => events.retain(|event| {
                    let Event::Receipt { receipt, .. } = event else { return true };
                    receipt.user_id == self.keys().user().as_str()
                }),
            }
        }
        Ok(())
    }

    pub(super) async fn decrypt_page(
        &self,
        id: ConversationId,
        page: &mut HistoryResponse,
    ) -> Result<(), DeviceError> {
        let messages: Vec<_> = page.messages.iter().map(convert).collect();
        let results = self.call(self.0.core.open(&id.to_string(), page.ver, &messages)).await?;
        for (message, opened) in page.messages.iter_mut().zip(results) {
            fill_message(message, opened);
        }
        Ok(())
    }
}

/// Returns whether the event shows that the client has missed others.
fn follows_gap(event: &Event) -> bool {
    matches!(event, Event::Discovered { .. } | Event::Expired { .. } | Event::Outdated { .. })
}

/// Returns the frame of an event that is part of the conversation's log.
fn change_of(event: &Event) -> Option<Change> {
    let (kind, payload) = if let Event::Message { message, .. } = event {
        ("message.new", convert(message))
    } else if let Event::Edited { edit, .. } = event {
        ("message.edited", convert(edit))
    } else if let Event::Deleted { deletion, .. } = event {
        ("message.deleted", convert(deletion))
    } else if let Event::Reaction { reaction, .. } = event {
        ("reaction", convert(reaction))
    } else if let Event::Updated { update, .. } = event {
        ("conversation.updated", convert(update))
    } else if let Event::Joined(joined) = event {
        ("conversation.joined", convert(joined))
    } else if let Event::Handshake { handshake, .. } = event {
        (handshake.kind(), convert(handshake))
    } else {
        return None;
    };
    Some(Change { kind: kind.to_owned(), payload })
}

fn fill(event: &mut Event, opened: Opened) {
    if let Event::Message { message, .. } = event {
        fill_message(message, opened);
    } else if let Event::Edited { edit, .. } = event {
        edit.body_kind = opened.problem.map(Undecryptable::kind);
        edit.content = content_of(opened);
    }
}

/// Replaces every field with which the server could put words into the sender's mouth.
fn fill_message(message: &mut MessagePayload, mut opened: Opened) {
    message.username = None;
    message.bot = UserId::new(&message.sender).is_ok_and(|sender| sender.is_bot());
    message.device_id = opened.device_id.take();
    message.recovered |= opened.recovered;
    message.body_kind = opened.problem.map(Undecryptable::kind);
    message.content = content_of(opened);
}

fn content_of(opened: Opened) -> MessageContent {
    MessageContent {
        body: opened.body,
        reply_to: opened.reply_to,
        thread: opened.thread,
        mentions: opened.mentions,
        meta: opened.meta.and_then(|meta| wire::client::Meta::new(meta.get().to_owned())),
        attachments: opened.attachments.iter().map(describe).collect(),
        ..MessageContent::default()
    }
}
