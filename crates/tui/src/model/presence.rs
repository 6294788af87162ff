//! Who is there.

use std::collections::BTreeSet;

use wire::UserId;
use wire::client::event::{PresencePayload, PresenceState};
use wire::limits::PRESENCE_WATCHES;

use super::Model;

impl Model {
    pub(in super::super) fn presence(&mut self, presence: PresencePayload) {
        self.presences.insert(presence.user_id, presence.state);
    }

    /// How a user is, the own one too: as others see them.
    pub(in super::super) fn presence_of(&self, user: &str) -> PresenceState {
        self.presences.get(user).copied().unwrap_or(PresenceState::Offline)
    }

    /// Whose presence the open room shows: at most half of those whom a session may watch.
    pub(in super::super) fn onlookers(&self) -> BTreeSet<UserId> {
        let members = self.room().into_iter().flat_map(|room| room.members.keys());
        members.take(PRESENCE_WATCHES / 2).filter_map(|user| UserId::new(user).ok()).collect()
    }
}
