//! Removes the content of a message and keeps its envelope.

use wire::message::{Body, Draft, Message};

/// Removes a message's body, mentions, `meta` and attachments.
pub(crate) fn without_content(mut message: Message) -> Message {
    message.draft.attachments = Vec::new();
    message.draft.mentions = Vec::new();
    message.draft.meta = None;
    without_text(message)
}

/// Removes a message's body.
pub(crate) fn without_text(message: Message) -> Message {
    let draft = Draft { body: Body::Text(String::new()), ..message.draft };
    // A hook's `username` also counts as content.
    let device = message.device.filter(|_| !message.sender.is_hook());
    Message { draft, device, ..message }
}
