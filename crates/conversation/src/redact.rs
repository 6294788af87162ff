//! Removes the content of a message and keeps its envelope.

use wire::message::{Body, Draft, Message};

/// Its body, mentions, `meta` and attachments are gone.
pub(crate) fn without_content(mut message: Message) -> Message {
    message.draft.attachments = Vec::new();
    without_text(message)
}

/// Its body, mentions and `meta` are gone.
pub(crate) fn without_text(message: Message) -> Message {
    let draft = Draft {
        body: Body::Text(String::new()),
        mentions: Vec::new(),
        meta: None,
        ..message.draft
    };
    // A hook's `username` is content too.
    let device = message.device.filter(|_| !message.sender.is_hook());
    Message { draft, device, ..message }
}
