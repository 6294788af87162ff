//! User presence.

use std::collections::BTreeSet;

use wire::UserId;
use wire::client::event::{PresencePayload, PresenceState};
use wire::limits::PRESENCE_WATCHES;

use super::Model;

impl Model {
    pub(in super::super) fn on_presence(&mut self, presence: PresencePayload) {
        self.presences.insert(presence.user_id, presence.state);
    }

    /// Returns a user's presence as others see it. This also applies to the local user.
    pub(in super::super) fn presence_of(&self, user: &str) -> PresenceState {
        self.presences.get(user).copied().unwrap_or(PresenceState::Offline)
    }

    /// Returns the current room's members whose presence is shown, up to half of the per-session
    /// watch limit.
    pub(in super::super) fn watched_members(&self) -> BTreeSet<UserId> {
        let members = self.room().into_iter().flat_map(|room| room.members.keys());
        members.take(PRESENCE_WATCHES / 2).filter_map(|user| UserId::new(user).ok()).collect()
    }
}
