//! The indexed form of a message.

use wire::change::{Change, Event};
use wire::{ConversationId, Epoch, UserId};

use crate::words::Language;

const VER_BITS: u32 = 40;
/// The largest epoch that fits into OpenSearch's 63-bit document version.
const EPOCH_MAX: u64 = (1 << (63 - VER_BITS)) - 1;

#[derive(Clone, Debug)]
pub struct Document {
    pub conversation: ConversationId,
    pub seq: u64,
    /// Between two documents for the same message, the higher version wins, regardless of arrival
    /// order.
    pub version: u64,
    /// [`UserId::erased`] for a deleted message.
    pub sender: UserId,
    /// The time at which the message was sent. An edit does not change it.
    pub ts_ms: u64,
    /// Empty for a deleted message. This tombstone supersedes the original, which may arrive later
    /// from another shard.
    pub text: String,
    pub language: Language,
}

impl Document {
    /// Returns the document for a change, or `None` unless the change is a plaintext message, an
    /// edit or a deletion.
    pub(crate) fn from_change(change: &Change, language: Language) -> Option<Self> {
        let (message, ts_ms) = if let Event::Revised(revised) = &change.event {
            (&revised.message, revised.sent_ts_ms)
        } else {
            (change.event.message()?, change.ts_ms)
        };
        let text = if message.is_deleted() { "" } else { message.draft.body.text()? };
        Some(Self {
            conversation: change.conversation,
            seq: message.seq,
            version: version(change.epoch, change.ver),
            sender: if message.is_deleted() { UserId::erased() } else { message.sender.clone() },
            ts_ms,
            text: text.to_owned(),
            language,
        })
    }
}

/// The messages of a conversation before `first_seq` have expired or were erased.
#[derive(Clone, Copy, Debug)]
pub struct Floor {
    pub conversation: ConversationId,
    pub first_seq: u64,
}

/// Combines epoch and `ver` into a document version. A conversation's epoch increases with each
/// move and fork, whereas `ver` restarts at a lower value after a fork.
pub(crate) fn version(epoch: Epoch, ver: u64) -> u64 {
    epoch.0.min(EPOCH_MAX) << VER_BITS | ver.min((1 << VER_BITS) - 1)
}

/// Returns 63 pseudo-random bits of a conversation id, which an index uses to filter and sort. A
/// collision leaks nothing, because the shard owner checks each hit.
#[must_use]
pub fn tag(conversation: ConversationId) -> u64 {
    let bits = u128::from_be_bytes(conversation.unique);
    ((bits >> 64) as u64 ^ bits as u64) >> 1
}
