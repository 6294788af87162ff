//! Removes the content of a message and keeps its envelope.

use wire::change::{Change, Event, Revised};
use wire::message::{Body, Draft, Message, Revision};
use wire::{ClientMsgId, UserId};

use crate::dedupe::FORGOTTEN;

/// Anticipates an erasure that has not reached a message or an edit yet: deletes and anonymizes it
/// if its sender is erased, and replaces erased users in its mentions. Returns `None` if it is
/// unaffected.
#[must_use]
pub fn without_erased(change: &Change, is_erased: impl Fn(&UserId) -> bool) -> Option<Change> {
    let redact = |message: &Message| {
        if is_erased(&message.sender) {
            let (by, ts_ms) = (UserId::erased(), change.ts_ms);
            let revision = Revision { by, ts_ms, deleted: true, sent_fingerprint: FORGOTTEN };
            let mut message = without_content(message.clone());
            let by_other = message.revision.take().filter(|it| it.deleted && !is_erased(&it.by));
            message.revision = by_other.or(Some(revision));
            message.draft.client_msg_id = send_id(message.seq);
            return Some(Message { sender: UserId::erased(), device: None, ..message });
        }
        let mut message = message.draft.mentions.iter().any(&is_erased).then(|| message.clone())?;
        for user in message.draft.mentions.iter_mut().filter(|user| is_erased(user)) {
            *user = UserId::erased();
        }
        Some(message)
    };
    let event = if let Event::Revised(revised) = &change.event {
        // A deletion has no content, and must identify the message as clients know it.
        if revised.message.is_deleted() {
            return None;
        }
        let message = redact(&revised.message)?;
        Event::Revised(Revised { message, ..revised.clone() })
    } else {
        Event::Message(redact(change.event.message()?)?)
    };
    Some(Change { event, ..*change })
}

/// Removes a message's body, mentions, `meta` and attachments.
pub(crate) fn without_content(mut message: Message) -> Message {
    message.draft.attachments = Vec::new();
    message.draft.mentions = Vec::new();
    message.draft.meta = None;
    without_text(message)
}

/// Returns the `client_msg_id` of an erased user's message.
pub(crate) fn send_id(seq: u64) -> ClientMsgId {
    ClientMsgId::new(format!("erased-{seq}")).expect("the id is short and alphanumeric")
}

/// Removes a message's body.
pub(crate) fn without_text(message: Message) -> Message {
    let draft = Draft { body: Body::Text(String::new()), ..message.draft };
    // A hook's `username` also counts as content.
    let device = message.device.filter(|_| !message.sender.is_hook());
    Message { draft, device, ..message }
}
