//! A user's profile, settings and blocks, which are stored in the user's own stream, and their
//! effect on other users.
//!
//! A block is recorded in the blocking user's stream. A note about it is also sent to the direct
//! conversation of the two users, even before that conversation is opened, and its shard owner
//! rejects sends from the blocked user. The block therefore survives takeovers and moves. Notes are
//! ordered by [`StreamPosition`], so a late note is ignored.

use std::collections::BTreeMap;

use wire::change::{Blocked, ProfileChanged, StreamPosition};
use wire::command::PrivateData;
use wire::person::{Profile, ShowPresence, UserSettings};
use wire::presence::{Presence, Privacy};
use wire::{ConversationId, ConversationKind, UserId};
use xxhash_rust::xxh3::xxh3_64;

/// Maximum number of a user's conversations that count as shared, so that their hashes fit in a
/// mesh frame.
const SHARED_CONVERSATIONS_MAX: usize = 16_384;

/// A user's profile, settings and blocks. A direct conversation uses only the blocks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Person {
    profile: Profile,
    settings: UserSettings,
    since: StreamPosition,
    /// Blocks, keyed by the blocked user.
    blocks: BTreeMap<UserId, Block>,
}

/// The state of a block. Lifted blocks are kept, so that an older note is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Block {
    pub(crate) active: bool,
    pub(crate) since: StreamPosition,
}

/// Returns the privacy summary that edges exchange for these settings and blocks. User ids are
/// hashed to keep long block lists small.
#[must_use]
pub fn privacy(profile: &Profile, data: &PrivateData) -> Privacy {
    let mut blocked: Vec<u64> = data.blocked.iter().map(hash).collect();
    blocked.sort_unstable();
    Privacy {
        since: data.since,
        hides_last_seen: !data.settings.show_last_seen,
        blocked,
        show_presence: data.settings.show_presence,
        conversations: data.conversations.clone(),
        profile: profile.clone(),
    }
}

/// Returns the sorted hashes of the groups and direct conversations among `joined`. The readers of
/// a channel cannot see each other, so channels are left out.
pub(crate) fn conversation_hashes(joined: impl Iterator<Item = ConversationId>) -> Vec<u64> {
    let shared =
        joined.filter(|id| matches!(id.kind, ConversationKind::Group | ConversationKind::Direct));
    let mut hashes: Vec<u64> =
        shared.take(SHARED_CONVERSATIONS_MAX).map(|id| xxh3_64(&id.unique)).collect();
    hashes.sort_unstable();
    hashes
}

fn share_a_conversation(a: &Privacy, b: &Privacy) -> bool {
    let (a, b) = (&a.conversations, &b.conversations);
    let (fewer, more) = if a.len() <= b.len() { (a, b) } else { (b, a) };
    fewer.iter().any(|hash| more.binary_search(hash).is_ok())
}

fn hash(user: &UserId) -> u64 {
    xxh3_64(user.as_str().as_bytes())
}

/// Returns the presence of `user` as shown to `viewer`, given the privacy settings of both. If
/// either has blocked the other, neither sees the other's presence. `are_direct_peers` is true if
/// the two are known to have a direct conversation, which their settings may not list yet.
#[must_use]
pub fn visible_presence(
    presence: Presence,
    (user, user_privacy): (&UserId, &Privacy),
    (viewer, viewer_privacy): (&UserId, &Privacy),
    are_direct_peers: bool,
) -> Presence {
    let is_allowed = user == viewer
        || match user_privacy.show_presence {
            ShowPresence::Everyone => true,
            ShowPresence::Shared => {
                are_direct_peers || share_a_conversation(user_privacy, viewer_privacy)
            }
            ShowPresence::Nobody => false,
        };
    let blocks = |blocker: &Privacy, target| {
        !blocker.blocked.is_empty() && blocker.blocked.binary_search(&hash(target)).is_ok()
    };
    let is_hidden = !is_allowed || (presence.is_offline() && user_privacy.hides_last_seen);
    if is_hidden || blocks(user_privacy, viewer) || blocks(viewer_privacy, user) {
        return Presence::UNKNOWN;
    }
    presence
}

impl Person {
    /// Builds the state from the projected profile and the active and lifted blocks.
    pub(crate) fn load(
        profile: Option<(Profile, UserSettings, StreamPosition)>,
        blocks: impl Iterator<Item = (UserId, Block)>,
    ) -> Self {
        let (profile, settings, since) = profile.unwrap_or_default();
        Self { profile, settings, since, blocks: blocks.collect() }
    }

    pub(crate) fn apply_profile(&mut self, changed: &ProfileChanged) {
        let ProfileChanged { profile, settings, since, .. } = changed.clone();
        (self.profile, self.settings, self.since) = (profile, settings, since);
    }

    pub(crate) fn apply_block(&mut self, blocked: &Blocked) {
        let Blocked { user, active, since, .. } = blocked.clone();
        self.blocks.insert(user, Block { active, since });
    }

    pub(crate) fn remove_block(&mut self, user: &UserId) {
        self.blocks.remove(user);
    }

    #[must_use]
    pub fn profile(&self) -> &Profile {
        &self.profile
    }

    #[must_use]
    pub fn settings(&self) -> &UserSettings {
        &self.settings
    }

    /// Returns the position of the last profile change.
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

    /// Returns the number of users who have ever been blocked.
    pub(crate) fn block_count(&self) -> usize {
        self.blocks.len()
    }

    /// Returns the users who are blocked now, ordered by id.
    #[must_use]
    pub fn blocked(&self) -> Vec<UserId> {
        let blocked = self.blocks.iter().filter(|(_, block)| block.active);
        blocked.map(|(user, _)| user.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_hides_presence_both_ways_and_others_see_what_the_settings_allow() {
        let user = |name: &str| UserId::new(name).unwrap();
        let (ann, bob, cem) = (user("ann"), user("bob"), user("cem"));
        let settings = UserSettings { show_last_seen: false, ..UserSettings::default() };
        let blocked = vec![bob.clone(), user("dan")];
        let ann_privacy = privacy(
            &Profile::default(),
            &PrivateData {
                settings,
                blocked,
                since: StreamPosition::default(),
                conversations: vec![7],
                marked_unread: Vec::new(),
            },
        );
        let open = Privacy { conversations: vec![3, 7], ..Privacy::default() };
        let offline = Presence::Offline { last_seen_ms: 7 };
        let ann_to = |viewer, presence| {
            visible_presence(presence, (&ann, &ann_privacy), (viewer, &open), false)
        };
        assert_eq!(ann_to(&bob, Presence::Online), Presence::UNKNOWN);
        assert_eq!(ann_to(&cem, Presence::Online), Presence::Online);
        assert_eq!(ann_to(&cem, offline), Presence::UNKNOWN);
        let to_ann = |user| visible_presence(offline, (user, &open), (&ann, &ann_privacy), false);
        assert_eq!((to_ann(&bob), to_ann(&cem)), (Presence::UNKNOWN, offline));
    }
}
