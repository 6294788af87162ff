//! Group settings and pinned messages.

use control_api::text::sanitize;
use wire::client::event::{SettingsPayload, UpdatedPayload};

use super::{DisplayedMessage, Room};

impl Room {
    /// Sets the topic and pins from the group's current settings.
    pub(super) fn apply_settings(&mut self, settings: &SettingsPayload) {
        self.topic = settings.topic.as_deref().map(sanitize);
        self.pins.clone_from(&settings.pins);
    }

    /// Applies a settings update and returns a description of each change.
    pub(super) fn apply_update(&mut self, update: &UpdatedPayload) -> Vec<String> {
        let mut notices = Vec::new();
        if let Some(name) = &update.name {
            let title = format!("#{}", sanitize(name));
            notices.push(format!("renamed to {title}"));
            self.title = title;
        }
        if let Some(topic) = &update.topic {
            self.topic = (!topic.is_empty()).then(|| sanitize(topic));
            notices.push(format!("topic: {}", self.topic.as_deref().unwrap_or("none")));
        }
        if let Some(pins) = &update.pins {
            let previous = std::mem::replace(&mut self.pins, pins.clone());
            let user = sanitize(update.by.as_deref().unwrap_or("someone"));
            let (added, removed) = (
                pins.iter().find(|pin| !previous.contains(pin)),
                previous.iter().find(|pin| !pins.contains(pin)),
            );
            notices
                .extend(added.map(|seq| format!("{user} pinned: {}", self.format_message(*seq))));
            notices.extend(
                removed.map(|seq| format!("{user} unpinned: {}", self.format_message(*seq))),
            );
        }
        notices
    }

    /// Returns the seq of the last message that contains `text`. If `own_only` is set, only the
    /// user's own messages match.
    pub(in super::super) fn find_message(&self, text: &str, own_only: bool) -> Option<u64> {
        let is_match = |shown: &DisplayedMessage| {
            !shown.amendments.is_deleted()
                && shown.body.contains(text)
                && (!own_only || shown.delivery.is_some())
        };
        let mut latest = self.messages.iter().rev();
        latest.find(|(_, shown)| is_match(shown)).map(|(seq, _)| *seq)
    }

    /// Returns the seq of the last message from another user.
    pub(in super::super) fn last_incoming(&self) -> Option<u64> {
        let mut latest = self.messages.iter().rev();
        latest.find(|(_, shown)| shown.delivery.is_none()).map(|(seq, _)| *seq)
    }

    /// Returns the seq and the formatted line of the last message from another user that contains
    /// `text`.
    pub(in super::super) fn reportable(&self, text: &str) -> Option<(u64, String)> {
        let (seq, _) = self.messages.iter().rfind(|(_, shown)| {
            shown.delivery.is_none() && !shown.amendments.is_deleted() && shown.body.contains(text)
        })?;
        Some((*seq, self.format_message(*seq)))
    }

    /// Returns the seq of the first message in this message's thread, or `seq` itself if it is not
    /// in a thread.
    pub(in super::super) fn thread_of(&self, seq: u64) -> u64 {
        self.messages.get(&seq).and_then(|shown| shown.thread).unwrap_or(seq)
    }

    /// Returns one line per pinned message.
    pub(in super::super) fn pinned(&self) -> Vec<String> {
        self.pins.iter().map(|seq| self.format_message(*seq)).collect()
    }

    /// Returns a shortened quote of a message, to show before a reply to it.
    pub(super) fn quote(&self, seq: u64) -> String {
        const QUOTE_CHARS: usize = 40;
        let line = self.format_message(seq).replace('\n', " ");
        let end = if line.chars().count() > QUOTE_CHARS { "…" } else { "" };
        format!("↳ {}{end} ·", line.chars().take(QUOTE_CHARS).collect::<String>())
    }

    fn format_message(&self, seq: u64) -> String {
        match self.messages.get(&seq) {
            Some(shown) => format!("{}: {}", shown.sender, shown.text()),
            None => format!("message {seq} (not loaded)"),
        }
    }
}
