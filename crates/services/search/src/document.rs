//! What an index keeps of a message.

use wire::change::{Change, Event};
use wire::{ConversationId, Epoch, UserId};

use crate::words::Language;

const VER_BITS: u32 = 40;
/// OpenSearch takes a version of 63 bits.
const EPOCH_MAX: u64 = (1 << (63 - VER_BITS)) - 1;

#[derive(Clone, Debug)]
pub struct Document {
    pub conversation: ConversationId,
    pub seq: u64,
    /// Of two documents of one message the higher version stays, in whatever order they arrive.
    pub version: u64,
    pub sender: UserId,
    /// When the message was sent. An edit does not change it.
    pub ts_ms: u64,
    /// Empty for a deleted message. This tombstone keeps out the original, which may come later from
    /// another shard.
    pub text: String,
    pub language: Language,
}

impl Document {
    /// None unless the change is a readable message, an edit or a deletion.
    pub(crate) fn of(change: &Change, language: Language) -> Option<Self> {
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
            sender: message.sender.clone(),
            ts_ms,
            text: text.to_owned(),
            language,
        })
    }
}

/// A conversation's epoch rises with each move and each fork. After a fork `ver` starts lower.
pub(crate) fn version(epoch: Epoch, ver: u64) -> u64 {
    epoch.0.min(EPOCH_MAX) << VER_BITS | ver.min((1 << VER_BITS) - 1)
}

/// 63 random bits of a conversation's id, by which an index filters and sorts. A collision shows
/// nothing: the owner checks each hit.
#[must_use]
pub fn tag(conversation: ConversationId) -> u64 {
    let bits = u128::from_be_bytes(conversation.unique);
    ((bits >> 64) as u64 ^ bits as u64) >> 1
}
