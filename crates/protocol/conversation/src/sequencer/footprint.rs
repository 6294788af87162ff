//! Estimates a conversation's memory use, so that a shard owner can limit its cache by bytes.

use super::Conversation;

/// Upper estimates of the size of one entry in bytes, including its share of the containing tree or
/// table.
const MEMBER_BYTES: usize = 192;
const JOIN_BYTES: usize = 464;
const TENURE_BYTES: usize = 512;
const BLOCK_BYTES: usize = 224;
const THREAD_BYTES: usize = 208;
const CONFIGURED_BYTES: usize = 96;

impl Conversation {
    /// Returns an upper estimate of the memory used, in bytes. This is cheap to compute.
    #[must_use]
    pub fn estimated_bytes(&self) -> usize {
        size_of::<Self>()
            + self.members.len() * MEMBER_BYTES
            + self.inbox.joins().len() * JOIN_BYTES
            + self.person.block_count() * BLOCK_BYTES
            + self.person.profile().meta.len()
            + self.directory.estimated_bytes()
            + self.inbox.configured_count() * CONFIGURED_BYTES
            + self.inbox.thread_and_mention_count() * THREAD_BYTES
            + self.location.tenures.len() * TENURE_BYTES
            + self.table.estimated_bytes()
            + self.dedupe.estimated_bytes()
            + self.targets.estimated_bytes()
            + self.receipts.estimated_bytes()
            + self.settings.estimated_bytes()
            + self.pins.len() * size_of::<u64>()
            + self.invites.estimated_bytes()
            + self.removals.estimated_bytes()
            + self.restrictions.estimated_bytes()
            + self.mls.estimated_bytes()
            + self.conflicts.as_ref().map_or(0, |conflicts| conflicts.estimated_bytes())
    }
}
