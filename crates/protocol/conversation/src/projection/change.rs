use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use wire::change::{Event, Recorded};
use wire::{ConversationId, Position};

use super::message::seq_of;
use super::row::{ClusteringKey, Kind, Partition, Projection};
use super::value;
use crate::visibility::expired_placeholder;

/// A change of any kind, for readers that catch up by `ver`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeRow {
    pub conversation: ConversationId,
    pub ver: u64,
    /// Position in the shard's log. The row is valid only if
    /// [`Starts::owns`](crate::shard::Starts::owns) returns true for this position.
    pub at: Position,
    pub content: Content,
}

/// The content of a [`ChangeRow`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// The change, encoded as [`Recorded::bytes`].
    Change(Bytes),
    /// A reference to the [`MessageRow`](super::MessageRow) with this seq, so that the body is
    /// stored only once.
    Message(u64),
    /// An edit or deletion of the message with this seq, encoded as [`Recorded::bytes`] without the
    /// message content.
    Revised(u64, Bytes),
}

/// A decoded [`ChangeRow`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeEntry {
    pub at: Position,
    pub content: ChangeContent,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeContent {
    Change(Box<Recorded>),
    /// A reference to the message with this seq.
    Message(u64),
    /// An edit or deletion of the message with this seq, without the message content.
    Revised(u64, Box<Recorded>),
}

/// The stored form of a [`ChangeRow`]. `change` is empty for a message, and `seq` is `None` for
/// most other changes.
#[derive(Serialize, Deserialize)]
struct Value<'a> {
    at: Position,
    seq: Option<u64>,
    #[serde(borrow)]
    change: &'a [u8],
}

impl Projection for ChangeRow {
    const KIND: Kind = Kind::Change;
    type Read = ChangeEntry;

    fn partition(&self) -> Partition {
        Partition::bucket(self.conversation, self.ver)
    }

    fn key(&self) -> ClusteringKey {
        ClusteringKey::Number(self.ver)
    }

    fn value(&self) -> Bytes {
        let at = self.at;
        match &self.content {
            Content::Change(change) => value::encode(&Value { at, seq: None, change }),
            Content::Message(seq) => value::encode(&Value { at, seq: Some(*seq), change: &[] }),
            Content::Revised(seq, change) => value::encode(&Value { at, seq: Some(*seq), change }),
        }
    }

    fn read(value: &[u8]) -> Option<ChangeEntry> {
        let Value { at, seq, change } = value::decode(value)?;
        let recorded = || Recorded::from_bytes(Bytes::copy_from_slice(change)).ok().map(Box::new);
        let content = match seq {
            Some(seq) if change.is_empty() => ChangeContent::Message(seq),
            Some(seq) => ChangeContent::Revised(seq, recorded()?),
            None => ChangeContent::Change(recorded()?),
        };
        Some(ChangeEntry { at, content })
    }
}

impl ChangeEntry {
    /// Returns the seq of the message that must be fetched to complete this entry, if any.
    #[must_use]
    pub fn seq(&self) -> Option<u64> {
        match self.content {
            ChangeContent::Change(_) => None,
            ChangeContent::Message(seq) | ChangeContent::Revised(seq, _) => Some(seq),
        }
    }
}

/// Joins entries with the messages that they refer to. Stops at the first missing message, whose
/// row has not arrived yet, so the caller should read again later.
#[must_use]
pub fn with_messages(
    entries: Vec<ChangeEntry>,
    messages: Vec<Recorded>,
) -> Vec<(Position, Recorded)> {
    let messages: BTreeMap<u64, Recorded> =
        messages.into_iter().filter_map(|change| Some((seq_of(&change)?, change))).collect();
    let joined = entries.into_iter().map_while(|entry| match entry.content {
        ChangeContent::Change(change) => Some((entry.at, *change)),
        ChangeContent::Message(seq) => Some((entry.at, messages.get(&seq)?.clone())),
        ChangeContent::Revised(seq, change) => {
            Some((entry.at, revised(*change, messages.get(&seq)?)))
        }
    });
    joined.collect()
}

/// Like [`with_messages`], with placeholders for the changes to messages before `first_seq`.
#[must_use]
pub fn with_unexpired_messages(
    mut entries: Vec<ChangeEntry>,
    messages: Vec<Recorded>,
    first_seq: u64,
) -> Vec<(Position, Recorded)> {
    if first_seq <= 1 {
        return with_messages(entries, messages);
    }
    // The row of an expired message may be removed before the rows of its edits are rewritten.
    for entry in &mut entries {
        if let ChangeContent::Revised(seq, change) = &entry.content
            && *seq < first_seq
        {
            entry.content = ChangeContent::Change(change.clone());
        }
    }
    let mut changes = with_messages(entries, messages);
    for (_, change) in &mut changes {
        if let Some(placeholder) = expired_placeholder(change, first_seq) {
            *change = placeholder.into();
        }
    }
    changes
}

/// Fills in an edit with the current content of the message. Intermediate versions are not stored.
fn revised(change: Recorded, message: &Recorded) -> Recorded {
    let mut change = change.into_change();
    if let (Event::Revised(revised), Some(current)) = (&mut change.event, message.event.message()) {
        revised.message.draft = current.draft.clone();
    }
    change.into()
}
