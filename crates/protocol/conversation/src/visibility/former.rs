//! Limits a change that reaches a user after their membership has ended. History has only the
//! current text and settings, which may be newer than the removal.

use wire::change::{Change, Event, Setting};
use wire::command::{Delivery, View};
use wire::{ConversationKind, UserId};

use super::{Sight, Viewer, sight};
use crate::redact::tombstone;

/// Returns whether a change from history may show a user text that was written after it.
#[must_use]
pub fn needs_membership(change: &Change, user: &UserId) -> bool {
    matches!(change.conversation.kind, ConversationKind::Group | ConversationKind::Channel)
        && (may_have_later_text(&change.event, 0)
            || matches!(sight(&Viewer::member(user), change), Sight::Joined(_))
            || matches!(change.event, Event::Created(_)))
}

/// Returns the date from which a user who left at `left_ms` may see no edit. If that is in the
/// future, an edit with any date may have followed it.
#[must_use]
pub fn cutoff_ms(left_ms: u64, now_ms: u64) -> u64 {
    if crate::dates::is_future(left_ms, now_ms) { 0 } else { left_ms }
}

/// Returns what a user who left at `left_ms` receives instead of an earlier change, if it differs.
#[must_use]
pub fn replacement(delivery: &Delivery, left_ms: u64) -> Option<Delivery> {
    let Delivery { change, view, .. } = delivery;
    if may_have_later_text(&change.event, left_ms) {
        let Change { conversation, ver, epoch, ts_ms, .. } = **change;
        // Clients deliver no message past a gap in the seqs.
        let event = match change.event.message() {
            Some(message) => Event::Message(tombstone(message, ts_ms)),
            None => Event::hidden(),
        };
        let hidden = Change { conversation, ver, epoch, ts_ms, event };
        return Some(Delivery { change: hidden.into(), view: None, trace: None });
    }
    let mut view = View { name: None, pins: Vec::new(), head_seq: 0, ..view.as_deref()?.clone() };
    view.settings.retain(|setting| !setting.is_content());
    if let Event::MembersChanged(changed) = &change.event {
        view.head_seq = changed.head_seq;
    }
    Some(Delivery { change: change.clone(), view: Some(Box::new(view)), trace: None })
}

fn may_have_later_text(event: &Event, left_ms: u64) -> bool {
    if let Event::SettingsChanged(changed) = event {
        return changed.settings.iter().any(Setting::is_content);
    }
    // Every edit has the text of the last one, but its own time.
    if let Event::Revised(revised) = event {
        return !revised.message.is_deleted();
    }
    let revision = event.message().and_then(|message| message.revision.as_ref());
    revision.is_some_and(|revision| !revision.deleted && revision.ts_ms >= left_ms)
}
