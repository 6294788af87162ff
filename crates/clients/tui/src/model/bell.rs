//! Rings the terminal bell for direct messages and mentions, unless the user has silenced it.

use wire::client::event::MessagePayload;
use wire::{ConversationId, ConversationKind};

use super::Model;

/// Minimum interval between rings, so that a burst of messages rings once.
const INTERVAL_MS: u64 = 5_000;

#[derive(Default)]
pub(in super::super) struct Bell {
    /// Whether the bell should ring. The screen rings it and clears the flag.
    pub(in super::super) is_due: bool,
    pub(in super::super) is_dnd: bool,
    is_off: bool,
    quiet_until_ms: u64,
}

impl Model {
    pub(in super::super) fn set_bell(&mut self, is_on: bool) {
        self.bell.is_off = !is_on;
        self.show_status(format!("the bell is {}", if is_on { "on" } else { "off" }));
    }

    /// Schedules the bell if a live message from another user calls for it.
    pub(in super::super) fn ring_for(&mut self, id: ConversationId, message: &MessagePayload) {
        let names = [self.me.as_str(), wire::UserId::EVERYONE];
        let is_addressed = id.kind == ConversationKind::Direct
            || message.content.mentions.iter().any(|user| names.contains(&user.as_str()));
        let muted_until_ms = self.room_mut(id).map_or(0, |room| room.muted_until_ms);
        let bell = &mut self.bell;
        let is_quiet = message.ts_ms < muted_until_ms.max(bell.quiet_until_ms);
        if is_addressed
            && !super::blocks::covers(&self.blocked, message.blocked_as())
            && !is_quiet
            && !bell.is_off
            && !bell.is_dnd
        {
            bell.is_due = true;
            bell.quiet_until_ms = message.ts_ms.saturating_add(INTERVAL_MS);
        }
    }
}
