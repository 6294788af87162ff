//! Edits, deletions, reactions and typing indicators.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use control_api::text::sanitize;
use wire::ConversationId;
use wire::client::event::{
    DeletedPayload, EditedPayload, MessagePayload, ReactionPayload, TypingPayload, TypingState,
};

use super::messages::text_of;
use super::{Model, OutputLine};

/// Maximum number of distinct reactions shown per message.
const REACTIONS_SHOWN: usize = 8;
/// Maximum number of users shown as typing in one room.
const TYPING_USERS_MAX: usize = 20;
/// The length of the end of a streamed reply that replaces the typing indicator.
const DRAFT_CHARS: usize = 48;

/// The changes made to a message after it was sent.
#[derive(Default)]
pub(in super::super) struct Amendments {
    is_edited: bool,
    is_deleted: bool,
    /// Whether it was appended again after a failover, so that it may be out of order.
    is_recovered: bool,
    /// Number of users who reacted with each emoji.
    reactions: BTreeMap<String, u32>,
}

impl Amendments {
    pub(super) fn from_message(id: ConversationId, message: &MessagePayload) -> Self {
        let reactions = message.reactions.iter().filter(|entry| may_show(id, &entry.emoji));
        Self {
            is_edited: message.edited_ts_ms.is_some(),
            is_deleted: message.deleted,
            is_recovered: message.recovered,
            reactions: reactions.map(|entry| (sanitize(&entry.emoji), entry.count)).collect(),
        }
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.is_deleted
    }

    /// Returns a short summary, or `None` if there is nothing to show.
    pub(in super::super) fn summary(&self) -> Option<String> {
        let mut parts = Vec::new();
        if self.is_deleted {
            parts.push("deleted".to_owned());
        } else if self.is_edited {
            parts.push("edited".to_owned());
        }
        parts.extend(self.is_recovered.then(|| "recovered".to_owned()));
        let reactions = self.reactions.iter().take(REACTIONS_SHOWN);
        parts.extend(reactions.map(|(emoji, count)| format!("{emoji} {count}")));
        (!parts.is_empty()).then(|| parts.join(" "))
    }
}

/// Reactions are not authenticated, so those in an encrypted room must not be able to carry text.
fn may_show(id: ConversationId, reaction: &str) -> bool {
    let span = ratatui::text::Span::raw(reaction);
    let is_symbol = span.styled_graphemes(span.style).count() == 1;
    !id.is_encrypted() || (is_symbol && !reaction.chars().all(char::is_alphanumeric))
}

impl Model {
    /// Applies an edit.
    pub(in super::super) fn on_edit(&mut self, id: ConversationId, edit: &EditedPayload) {
        let shown = self.room_mut(id).and_then(|room| room.messages.get(&edit.seq));
        // A server must not attribute one member's encrypted edit to another.
        if id.is_encrypted() && shown.is_some_and(|shown| shown.sender_id != edit.sender) {
            return;
        }
        let body = text_of(
            &edit.content,
            edit.body_kind.as_deref(),
            shown.map_or(&[], |shown| &shown.files),
        );
        let user = sanitize(&edit.sender);
        let text = if self.folds(id, &edit.sender) { super::blocks::FOLDED } else { body.as_str() };
        self.amend(id, edit.seq, format!("{user} edited message {}: {text}", edit.seq), |shown| {
            shown.0.clone_from(&body);
            shown.1.is_edited = true;
        });
    }

    /// Applies a deletion.
    pub(in super::super) fn on_delete(&mut self, id: ConversationId, deletion: &DeletedPayload) {
        if let Some((room, pins)) = self.room_mut(id).zip(deletion.pins.as_ref()) {
            room.pins.clone_from(pins);
        }
        self.uncount_message(id, deletion.seq);
        let user = sanitize(&deletion.sender);
        self.amend(id, deletion.seq, format!("{user} deleted message {}", deletion.seq), |shown| {
            shown.0.clear();
            *shown.1 = Amendments { is_deleted: true, ..Amendments::default() };
        });
    }

    /// Applies an added or removed reaction.
    pub(in super::super) fn on_reaction(&mut self, id: ConversationId, reaction: &ReactionPayload) {
        let ReactionPayload { seq, sender, emoji, active, count, removed_by, .. } = reaction;
        if !may_show(id, emoji) {
            return;
        }
        let (user, emoji) = (sanitize(removed_by.as_ref().unwrap_or(sender)), sanitize(emoji));
        let user = if user.is_empty() { "a reader" } else { &user };
        let action = if *active { "reacted to" } else { "removed a reaction from" };
        self.amend(id, *seq, format!("{user} {action} message {seq}: {emoji}"), |shown| {
            if *count == 0 {
                shown.1.reactions.remove(&emoji);
            } else {
                shown.1.reactions.insert(emoji.clone(), *count);
            }
        });
    }

    /// Changes the body and amendments of a message if it is loaded, and queues a line that
    /// describes the change.
    fn amend(
        &mut self,
        id: ConversationId,
        seq: u64,
        output: String,
        change: impl FnOnce((&mut String, &mut Amendments)),
    ) {
        let is_current = self.room().is_some_and(|room| room.id == id);
        let Some(room) = self.room_mut(id) else { return };
        let prefix = if is_current { String::new() } else { format!("[{}] ", room.title) };
        if let Some(shown) = room.messages.get_mut(&seq) {
            change((&mut shown.body, &mut shown.amendments));
        }
        self.output.push_back(OutputLine::Status(format!("{prefix}{output}")));
    }

    /// Records that a member started or stopped typing.
    pub(in super::super) fn on_typing(
        &mut self,
        id: ConversationId,
        typing: &TypingPayload,
        now: Instant,
    ) {
        let Some(room) = self.room_mut(id) else { return };
        room.drafts.on_typing(typing, now);
        room.typing_users.retain(|_, until| *until > now);
        let user = sanitize(&typing.user_id);
        if typing.state == TypingState::Stop {
            room.typing_users.remove(&user);
        } else if room.typing_users.len() < TYPING_USERS_MAX {
            room.typing_users.insert(user, now + Duration::from_millis(typing.expires_ms));
        }
    }

    /// Returns the typing indicator for the current room, or `None` if no one is typing.
    pub(in super::super) fn typing_indicator(&self, now: Instant) -> Option<String> {
        let room = self.room()?;
        if let Some(draft) = room.drafts.current(now).find(|it| !self.folds(room.id, &it.sender)) {
            let text = sanitize(&draft.text());
            let start = text.char_indices().nth_back(DRAFT_CHARS - 1).map_or(0, |(index, _)| index);
            return Some(format!("{}: {}…", sanitize(&draft.sender), &text[start..]));
        }
        let typing_users = room.typing_users.iter().filter(|(_, until)| **until > now);
        let names: Vec<&str> = typing_users.map(|(user, _)| user.as_str()).collect();
        match names.as_slice() {
            [] => None,
            [one] => Some(format!("{one} is typing…")),
            [one, other] => Some(format!("{one} and {other} are typing…")),
            many => Some(format!("{} people are typing…", many.len())),
        }
    }

    /// Returns the time at which the next typing indicator expires.
    pub(in super::super) fn typing_expiry(&self, now: Instant) -> Option<Instant> {
        self.room()?.typing_users.values().filter(|until| **until > now).min().copied()
    }
}
