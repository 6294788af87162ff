//! A user's profile, settings and blocks, which are stored in the user's own stream, and their
//! effect on other users.
//!
//! A block is recorded in the blocking user's stream. A note about it is also sent to the direct
//! conversation of the two users, even before that conversation is opened, and its shard owner
//! rejects sends from the blocked user. The block therefore survives takeovers and moves. Notes are
//! ordered by [`StreamPosition`], so a late note is ignored.

use std::collections::BTreeMap;

use wire::UserId;
use wire::change::{Blocked, ProfileChanged, StreamPosition};
use wire::command::PrivateData;
use wire::person::{Profile, UserSettings};
use wire::presence::Privacy;
use xxhash_rust::xxh3::xxh3_64;

/// The id under which automatic moderation rules act.
pub const RULES_USER: &str = "moderation";

/// Returns `false` for the ids of programs and of erased users.
pub(crate) fn is_person(user: &UserId) -> bool {
    !user.is_reserved() && user.as_str() != RULES_USER
}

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
        channels: data.channels.clone(),
    }
}

pub(crate) fn hash(user: &UserId) -> u64 {
    xxh3_64(user.as_str().as_bytes())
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

    /// Returns the active and the lifted blocks.
    pub(crate) fn all_blocks(&self) -> impl Iterator<Item = (&UserId, &Block)> {
        self.blocks.iter()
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
