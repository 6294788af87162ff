//! What a conversation takes in memory, so that an owner can bound its cache by bytes.

use super::Conversation;

/// Upper estimates of one entry, with its share of the tree or table around it, bytes.
const MEMBER_BYTES: usize = 192;
const JOIN_BYTES: usize = 384;
const TENURE_BYTES: usize = 512;
const BLOCK_BYTES: usize = 224;
const CONFIGURED_BYTES: usize = 96;
const LISTED_BYTES: usize = 512;

impl Conversation {
    /// An upper estimate, bytes. Costs no more than a few additions.
    #[must_use]
    pub fn estimated_bytes(&self) -> usize {
        size_of::<Self>()
            + self.members.len() * MEMBER_BYTES
            + self.inbox.joins().len() * JOIN_BYTES
            + self.person.blocks_known() * BLOCK_BYTES
            + self.directory.len() * LISTED_BYTES
            + self.inbox.configured_count() * CONFIGURED_BYTES
            + self.location.tenures.len() * TENURE_BYTES
            + self.table.estimated_bytes()
            + self.dedupe.estimated_bytes()
            + self.targets.estimated_bytes()
            + self.receipts.estimated_bytes()
            + self.settings.estimated_bytes()
            + self.pins.len() * size_of::<u64>()
            + self.invites.estimated_bytes()
    }
}
