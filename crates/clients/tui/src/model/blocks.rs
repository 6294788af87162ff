//! Folds the messages that blocked users send to groups and channels.

use std::collections::BTreeSet;

use wire::{ConversationId, UserId};

use super::{DisplayedMessage, Model};

/// Shown in place of a folded message.
pub(super) const FOLDED: &str = "(message from a blocked user)";

impl DisplayedMessage {
    /// Returns the text to display, which is a placeholder if the message is folded.
    pub(in super::super) fn text(&self) -> &str {
        if self.is_folded { FOLDED } else { &self.body }
    }
}

impl Model {
    /// Returns whether what `user` writes in this conversation is folded.
    pub(super) fn folds(&self, id: ConversationId, user: &str) -> bool {
        id.kind.has_roles() && covers(&self.blocked, user)
    }

    /// Records a block or unblock, and folds or unfolds the user's loaded messages.
    pub(in super::super) fn set_blocked(&mut self, user: &str, is_blocked: bool) {
        if is_blocked {
            self.blocked.insert(user.to_owned());
        } else {
            self.blocked.remove(user);
        }
        let groups = self.rooms.iter_mut().filter(|room| room.id.kind.has_roles());
        let messages = groups.flat_map(|room| room.messages.values_mut());
        for shown in messages {
            shown.is_folded = covers(&self.blocked, &shown.sender_id);
        }
    }
}

/// Returns whether a sender is blocked, or is a webhook of a blocked user.
pub(super) fn covers(blocked: &BTreeSet<String>, sender: &str) -> bool {
    let hook = UserId::new(sender).ok().filter(UserId::is_hook);
    let mut creators = blocked.iter().filter_map(|user| UserId::new(user).ok());
    blocked.contains(sender) || hook.is_some_and(|hook| creators.any(|it| hook.acts_for_any(&[it])))
}
