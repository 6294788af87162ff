//! Removes the old text of an edited message from a user's devices. The new text takes its place
//! only if a new message with that text would notify the user.

use std::collections::BTreeSet;
use std::sync::Arc;

use tasks::clock::unix_ms;
use wire::ConversationId;
use wire::command::Refusal;
use wire::person::PushPreview;

use super::{notify, recall, send_to_all, without_content};
use crate::budget::MessageRef;
use crate::notification::{Kind, Notification};
use crate::policy;
use crate::recipient::{Entries, Recipient};
use crate::schedule::Candidate;
use crate::shared::retrying;
use crate::user_state::UserState;

/// Handles the edits of a round. `mentioning` are the messages that have come to mention the user.
pub(crate) async fn on_edits(
    recipient: Recipient,
    conversation: ConversationId,
    edited: Arc<BTreeSet<u64>>,
    mut mentioning: Vec<Candidate>,
) -> Result<(), Refusal> {
    let entries = retrying(|| recipient.entries()).await?;
    let shown_seq =
        entries.state.shown_seq(conversation).or(entries.state.lingering_seq(conversation));
    if let Some(seq) = shown_seq.filter(|seq| edited.contains(seq)) {
        Box::pin(replace(&recipient, entries, (conversation, seq))).await?;
    }
    // Repeating the shown message is free, so toggling a mention would bypass the budget.
    mentioning.retain(|it| Some(it.seq) != shown_seq);
    if mentioning.is_empty() {
        return Ok(());
    }
    Box::pin(notify(recipient, conversation, mentioning)).await
}

/// Checks a push that was sent outside the order of its conversation's rounds. An edit or a
/// deletion may have overtaken it.
pub(super) async fn after_late_push(
    recipient: &Recipient,
    (conversation, seq): MessageRef,
    sent: &Notification,
) -> Result<(), Refusal> {
    let Some(message) = retrying(|| recipient.message(conversation, seq)).await? else {
        let entries = retrying(|| recipient.entries()).await?;
        return recall::send(recipient, entries, conversation, Some(seq), Kind::Recall).await;
    };
    if sent.content.body.is_none() || message.revision.map(|it| it.ts_ms) == sent.content.edited_ms
    {
        return Ok(());
    }
    let entries = retrying(|| recipient.entries()).await?;
    Box::pin(replace(recipient, entries, (conversation, seq))).await
}

/// Rebuilds an edit for a retry. It is never cancelled, because the device has the old text.
pub(super) async fn recompose(
    recipient: &Recipient,
    message_ref: MessageRef,
) -> Result<Notification, Refusal> {
    if let Some(notification) = compose(recipient, message_ref).await? {
        let state = recipient.entries().await?.state;
        return Ok(notification.limited_to(preview(state.edits_left(message_ref.0))));
    }
    let badge = policy::badge(&recipient.inbox().await?, unix_ms());
    Ok(without_content(Kind::Outdated, message_ref, badge))
}

async fn replace(
    recipient: &Recipient,
    mut entries: Entries,
    message_ref: MessageRef,
) -> Result<(), Refusal> {
    let (conversation, seq) = message_ref;
    // The preview level may have been lowered since the notification was sent.
    let had_text = entries.state.may_show_text(conversation);
    if conversation.is_encrypted() || !(had_text || recipient.allows_text()) {
        return Ok(());
    }
    let Some(edits_left) = entries.state.edits_left(conversation).checked_sub(1) else {
        return Ok(());
    };
    let mut notification = retrying(|| compose(recipient, message_ref)).await?;
    notification.take_if(|_| entries.state.shown_seq(conversation) != Some(seq));
    let Some(notification) = notification else {
        return recall::send(recipient, entries, conversation, Some(seq), Kind::Outdated).await;
    };
    let has_text = recipient.receives_text(&notification);
    if !had_text && !has_text {
        return Ok(());
    }
    let shown_ms = entries.state.shown_ms(conversation);
    entries.devices.0.retain(|_, device| {
        let current = &device.registration;
        let may_have_changed = device.registered_ms >= shown_ms;
        may_have_changed || (current.preview == PushPreview::Full && !current.is_quiet(shown_ms))
    });
    let notification = notification.limited_to(preview(edits_left));
    send_to_all(recipient, &entries, message_ref, &notification).await?;
    let count = |state: &mut UserState| {
        state.note_sent(notification.badge, has_text, unix_ms());
        state.apply_edit(message_ref);
    };
    recipient.update_state(count).await
}

/// The last replacement has no text, so that later edits have nothing to remove.
fn preview(edits_left: u8) -> PushPreview {
    if edits_left == 0 { PushPreview::Sender } else { PushPreview::Full }
}

async fn compose(
    recipient: &Recipient,
    (conversation, seq): MessageRef,
) -> Result<Option<Notification>, Refusal> {
    let Some(message) = recipient.message(conversation, seq).await? else { return Ok(None) };
    let edited = [Candidate::new(&message)];
    let Some(chosen) = recipient.choose(conversation, &edited).await? else { return Ok(None) };
    recipient.compose(Kind::Edit, &chosen).await
}
