//! What a user's own stream knows of its user beside their conversations, and what follows for
//! others.
//!
//! Whom a user blocks stands in their own stream. The direct conversation of the two is told, even
//! before it is opened, and its owner refuses what the blocked user sends: so a takeover or a move
//! changes nothing. Notes are ordered by [`StreamPosition`], so a late one changes nothing.

use std::collections::BTreeMap;

use wire::UserId;
use wire::change::{Blocked, ProfileChanged, StreamPosition};
use wire::command::{PersonView, PrivateData};
use wire::person::{Profile, UserSettings};
use wire::presence::{Presence, Privacy};
use xxhash_rust::xxh3::xxh3_64;

/// See the module. In a direct conversation only the blocks count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Person {
    profile: Profile,
    settings: UserSettings,
    since: StreamPosition,
    /// By who is blocked.
    blocks: BTreeMap<UserId, Block>,
}

/// Whether a user is blocked. One who no longer is stays, so that an older note changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Block {
    pub(crate) active: bool,
    pub(crate) since: StreamPosition,
}

/// What the edges tell each other of these settings and blocks. Users are hashed, so that even long
/// lists are small.
#[must_use]
pub fn privacy(of: &PrivateData) -> Privacy {
    let mut blocked: Vec<u64> = of.blocked.iter().map(hash).collect();
    blocked.sort_unstable();
    Privacy { since: of.since, hides_last_seen: !of.settings.show_last_seen, blocked }
}

fn hash(user: &UserId) -> u64 {
    xxh3_64(user.as_str().as_bytes())
}

/// What `viewer` sees of the presence of a user: each with what they let others see. Who blocks
/// somebody and who is blocked are never there for each other.
#[must_use]
pub fn shown(
    presence: Presence,
    (user, of_user): (&UserId, &Privacy),
    (viewer, of_viewer): (&UserId, &Privacy),
) -> Presence {
    let blocks = |who: &Privacy, whom| {
        !who.blocked.is_empty() && who.blocked.binary_search(&hash(whom)).is_ok()
    };
    let is_hidden = presence.is_offline() && of_user.hides_last_seen;
    if is_hidden || blocks(of_user, viewer) || blocks(of_viewer, user) {
        return Presence::UNKNOWN;
    }
    presence
}

impl Person {
    /// As it was projected: the profile, and who is blocked or was.
    pub(crate) fn load(
        profile: Option<(Profile, UserSettings, StreamPosition)>,
        blocks: impl Iterator<Item = (UserId, Block)>,
    ) -> Self {
        let (profile, settings, since) = profile.unwrap_or_default();
        Self { profile, settings, since, blocks: blocks.collect() }
    }

    pub(crate) fn change(&mut self, changed: &ProfileChanged) {
        let ProfileChanged { profile, settings, since, .. } = changed.clone();
        (self.profile, self.settings, self.since) = (profile, settings, since);
    }

    pub(crate) fn block(&mut self, blocked: &Blocked) {
        let Blocked { user, active, since, .. } = blocked.clone();
        self.blocks.insert(user, Block { active, since });
    }

    #[must_use]
    pub fn profile(&self) -> &Profile {
        &self.profile
    }

    #[must_use]
    pub fn settings(&self) -> &UserSettings {
        &self.settings
    }

    /// Where the profile was changed last.
    pub(crate) fn since(&self) -> StreamPosition {
        self.since
    }

    pub(crate) fn block_of(&self, user: &UserId) -> Option<Block> {
        self.blocks.get(user).copied()
    }

    #[must_use]
    pub fn blocks(&self, user: &UserId) -> bool {
        self.block_of(user).is_some_and(|block| block.active)
    }

    /// Those that were ever blocked.
    pub(crate) fn blocks_known(&self) -> usize {
        self.blocks.len()
    }

    /// As others see them, or as they see themself.
    #[must_use]
    pub fn view(&self, is_own: bool) -> PersonView {
        let blocked = || self.blocks.iter().filter(|(_, block)| block.active);
        let private = || PrivateData {
            settings: self.settings.clone(),
            blocked: blocked().map(|(user, _)| user.clone()).collect(),
            since: self
                .blocks
                .values()
                .map(|block| block.since)
                .fold(self.since, StreamPosition::max),
        };
        PersonView { profile: self.profile.clone(), private: is_own.then(private) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_blocks_and_who_is_blocked_are_never_there_and_others_see_what_the_settings_allow() {
        let user = |name: &str| UserId::new(name).unwrap();
        let (ann, bob, cem) = (user("ann"), user("bob"), user("cem"));
        let settings = UserSettings { show_last_seen: false, ..UserSettings::default() };
        let blocked = vec![bob.clone(), user("dan")];
        let of_ann = privacy(&PrivateData { settings, blocked, since: StreamPosition::default() });
        let open = Privacy::default();
        let gone = Presence::Offline { last_seen_ms: 7 };
        let ann_to = |viewer, presence| shown(presence, (&ann, &of_ann), (viewer, &open));
        assert_eq!(ann_to(&bob, Presence::Online), Presence::UNKNOWN);
        assert_eq!(ann_to(&cem, Presence::Online), Presence::Online);
        assert_eq!(ann_to(&cem, gone), Presence::UNKNOWN);
        let to_ann = |user| shown(gone, (user, &open), (&ann, &of_ann));
        assert_eq!((to_ann(&bob), to_ann(&cem)), (Presence::UNKNOWN, gone));
    }
}
