//! Removes the content of a message and keeps its envelope.

pub(crate) mod anonymize;
pub(crate) mod mls;

use wire::codec::UnknownFields;
use wire::message::{Body, Draft, Message, Revision};
use wire::{ClientMsgId, UserId};

use crate::dedupe::FORGOTTEN;

/// Anticipates an erasure that has not reached a message yet: deletes and anonymizes it if its
/// sender is erased, and replaces erased users in its mentions.
pub(crate) fn remove_erased(message: &mut Message, erased: &[UserId], ts_ms: u64) {
    let reviser = message.revision.iter_mut().map(|revision| &mut revision.by);
    for user in message.draft.mentions.iter_mut().chain(reviser) {
        if erased.contains(user) {
            *user = UserId::erased();
        }
    }
    if erased.contains(&message.sender) {
        let mut deleted = tombstone(message, ts_ms);
        deleted.draft.reply_to = message.draft.reply_to;
        if message.is_deleted() {
            deleted.revision = message.revision.take();
        }
        *message = deleted;
    }
}

/// Returns a deleted message that has only the seq and the thread of this one.
pub(crate) fn tombstone(message: &Message, ts_ms: u64) -> Message {
    let by = UserId::erased();
    Message {
        sender: UserId::erased(),
        device: None,
        draft: Draft { thread: message.draft.thread, ..Draft::text(send_id(message.seq), "") },
        revision: Some(Revision { by, ts_ms, deleted: true, sent_fingerprint: FORGOTTEN }),
        withheld_from: None,
        unknown: UnknownFields::default(),
        ..*message
    }
}

/// Copies the fields that identify a message, without copying its content.
pub(crate) fn envelope(message: &Message) -> Message {
    let Draft { reply_to, thread, .. } = message.draft;
    Message {
        sender: message.sender.clone(),
        device: None,
        draft: Draft { reply_to, thread, ..Draft::text(message.draft.client_msg_id.clone(), "") },
        revision: message.revision.clone(),
        withheld_from: None,
        unknown: UnknownFields::default(),
        ..*message
    }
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
