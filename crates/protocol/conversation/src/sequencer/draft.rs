//! Validation of drafts that does not depend on the conversation's state.

use wire::command::{Draft, Refusal};
use wire::limits::{BODY_BYTES, CIPHERTEXT_BYTES, MENTIONS, META_BYTES};
use wire::message::{Attachment, Body};
use wire::signal::TypingDraft;
use wire::{ConversationId, ErrorCode, UserId};

/// Checks a draft's sizes and counts. An edge may call this to avoid a round trip to the home
/// region. The sequencer always calls it.
///
/// # Errors
/// Returns `bad_request`, `too_large` or `unknown_type`, with the field name in the message.
pub fn check_draft(draft: &Draft) -> Result<(), Refusal> {
    let bad = |message: &str| Err(Refusal::new(ErrorCode::BadRequest, message));
    let too_large = |message: String| Err(Refusal::new(ErrorCode::TooLarge, message));
    let (body_len, body_max) = match &draft.body {
        Body::Text(text) => (text.len(), BODY_BYTES),
        Body::Opaque(opaque) => (opaque.content.len(), CIPHERTEXT_BYTES),
        // A sealed body has no fingerprint that a retry could be compared with.
        Body::Sealed(_) => return bad("body: only stored bodies can be sealed"),
        Body::Unknown(_) => {
            let message = "body: this node does not support this kind of body";
            return Err(Refusal::new(ErrorCode::UnknownType, message));
        }
    };
    if body_len > body_max {
        return too_large(format!("body: more than {body_max} bytes"));
    }
    if draft.meta.as_ref().is_some_and(|meta| meta.len() > META_BYTES) {
        return too_large(format!("meta: more than {META_BYTES} bytes"));
    }
    if draft.unknown.bytes().len() > BODY_BYTES {
        return too_large(format!("fields of a newer version: more than {BODY_BYTES} bytes"));
    }
    if draft.mentions.len() > MENTIONS {
        return too_large(format!("mentions: more than {MENTIONS} users"));
    }
    if draft.reply_to == Some(0) {
        return bad("reply_to: the first seq is 1");
    }
    if draft.thread == Some(0) {
        return bad("thread: the first seq is 1");
    }
    Attachment::check_all(&draft.attachments).map_err(|(code, message)| Refusal::new(code, message))
}

/// Rejects a message with neither a body nor attachments.
pub(super) fn check_not_empty(body: &Body, attachments: &[Attachment]) -> Result<(), Refusal> {
    let is_empty =
        body.text() == Some("") || matches!(body, Body::Opaque(it) if it.content.is_empty());
    if is_empty && attachments.is_empty() {
        return Err(Refusal::new(ErrorCode::BadRequest, "body: empty"));
    }
    Ok(())
}

/// Checks a part of a streamed reply. Its sender also needs the right to post.
///
/// # Errors
/// Returns `forbidden`, `unsupported` or `too_large`.
pub fn check_stream(
    sender: &UserId,
    conversation: &ConversationId,
    draft: Option<&TypingDraft>,
) -> Result<(), Refusal> {
    if !sender.is_bot() && !sender.is_app() {
        let message = "only bots and the application can send drafts";
        return Err(Refusal::new(ErrorCode::Forbidden, message));
    }
    if conversation.is_encrypted() {
        let message = "drafts are not available in an encrypted conversation";
        return Err(Refusal::new(ErrorCode::Unsupported, message));
    }
    let Some(TypingDraft { offset, text, .. }) = draft else { return Ok(()) };
    // A code unit takes at least one byte, so every valid body passes.
    if offset.saturating_add(text.len() as u64) > BODY_BYTES as u64 {
        let message = format!("draft: more than {BODY_BYTES} bytes");
        return Err(Refusal::new(ErrorCode::TooLarge, message));
    }
    Ok(())
}
