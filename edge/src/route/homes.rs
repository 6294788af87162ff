//! A cache of the current shard of conversations that have moved (M6). All other conversations are
//! assumed to be in the shard encoded in their ID.

use std::collections::HashMap;

use conversation::moving::supersedes;
use parking_lot::RwLock;
use topology::World;
use wire::change::Home;
use wire::{ConversationId, ShardId};

/// Above this size, entries of conversations that are not watched are evicted, and learned again on
/// demand.
pub(super) const ENTRIES_MAX: usize = 65_536;

#[derive(Debug, Default)]
pub(crate) struct Homes {
    moved: RwLock<HashMap<ConversationId, Home>>,
}

impl Homes {
    /// Returns the current shard of a conversation.
    pub(crate) fn shard_of(&self, conversation: &ConversationId) -> ShardId {
        self.moved.read().get(conversation).map_or(conversation.shard, |placement| placement.shard)
    }

    pub(super) fn contains(&self, conversation: &ConversationId) -> bool {
        self.moved.read().contains_key(conversation)
    }

    /// Records that a conversation is in its original shard, unless another is known.
    pub(super) fn assume_original(&self, conversation: ConversationId) {
        let original = Home { generation: 0, shard: conversation.shard };
        self.moved.write().entry(conversation).or_insert(original);
    }

    /// Records a home if it is valid and newer than the known one. Returns whether it was recorded.
    pub(super) fn update(&self, world: &World, conversation: ConversationId, home: Home) -> bool {
        let (origin, to) = (conversation.shard, home.shard);
        let is_valid =
            (origin.zone, origin.durability) == (to.zone, to.durability) && world.has_shard(&to);
        let known = self.moved.read().get(&conversation).copied();
        let known = known.unwrap_or(Home { generation: 0, shard: origin });
        let is_newer = is_valid && supersedes(home, Some(known));
        if is_newer {
            self.moved.write().insert(conversation, home);
        }
        is_newer
    }

    /// Evicts all entries except those of watched conversations that have moved.
    pub(super) fn evict_unwatched(&self, is_watched: impl Fn(&ConversationId, &ShardId) -> bool) {
        // Release the cache first, because a thread that holds the lock of the watches may read it.
        let mut kept = self.moved.read().clone();
        kept.retain(|conversation, home| {
            home.generation > 0 && is_watched(conversation, &home.shard)
        });
        *self.moved.write() = kept;
    }

    pub(super) fn len(&self) -> usize {
        self.moved.read().len()
    }
}
